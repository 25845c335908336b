package main

import (
	"slices"
	"strings"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// CNI SPEC section 2: CHECK.
var checkItems = []item{
	{"CHECK takes the expected interfaces and addresses from prevResult", "0.4.0", func(p *probe) {
		a, res := p.fresh()
		p.ok("CHECK", a, "with the result of ADD")
		a.prev = nil
		p.refused("CHECK", a, "without prevResult")
		a.prev = copyOf(res.raw)
		for _, ip := range objects(a.prev["ips"]) {
			ip["address"] = "203.0.113.99/24"
			delete(ip, "gateway")
		}
		p.refused("CHECK", a, "with another address in prevResult")
		a.prev = copyOf(res.raw)
		for _, i := range objects(a.prev["interfaces"]) {
			if i["name"] == a.ifName {
				i["name"] = "other0"
			}
		}
		p.refused("CHECK", a, "with a missing interface in prevResult")
	}},
	{"CHECK tolerates the changes of later plugins", "0.4.0", func(p *probe) {
		a, res := p.fresh()
		a.prev = copyOf(res.raw)
		a.prev["interfaces"] = append(a.prev["interfaces"].([]any), map[string]any{"name": "ifb0later"},
			map[string]any{"name": "later0", "mac": "02:00:00:00:00:02", "sandbox": a.netns})
		a.prev["dns"] = map[string]any{"nameservers": []any{"203.0.113.53"}}
		p.in(a, "ip", "link", "add", "later0", "type", "veth", "peer", "name", "later1")
		p.in(a, "ip", "link", "set", "later0", "up")
		p.in(a, "ip", "route", "add", "203.0.113.0/24", "dev", "later0")
		p.in(a, "sysctl", "-qw", "net.core.somaxconn=500") // like the tuning plugin
		rule := []string{"OUTPUT", "-d", "203.0.113.9", "-j", "ACCEPT"}
		p.host("iptables", append([]string{"-w", "-A"}, rule...)...)
		p.ok("CHECK", a, "after later plugins")
		p.host("iptables", append([]string{"-w", "-D"}, rule...)...)
	}},
	{"CHECK fails on a missing or bad interface, address or route of its own", "0.4.0", func(p *probe) {
		for _, fault := range []struct{ name, command string }{
			{"the interface deleted", "link del eth0"},
			{"the interface down", "link set eth0 down"},
			{"the address removed", "addr flush dev eth0"},
			{"the default route removed", "route del default"},
			{"the namespace gone", ""},
		} {
			a, _ := p.fresh()
			p.ok("CHECK", a, "before the fault")
			if fault.command == "" {
				p.removeNamespace(a.netns)
			} else {
				p.in(a, "ip", strings.Fields(fault.command)...)
			}
			p.refused("CHECK", a, "with "+fault.name)
			p.ok("DEL", a, "with "+fault.name)
		}
	}},
	{"CHECK fails on missing rules, shaping, reservation or daemon", "0.4.0", func(p *probe) {
		a, _ := p.fresh()
		rules, saved := p.newRules(), p.host("iptables-save")+"\n"
		for i := range min(len(rules), 4) { // a few rules from the whole list
			r := rules[i*(len(rules)-1)/max(1, min(len(rules), 4)-1)]
			p.restore(strings.Replace(saved, r.line+"\n", "", 1))
			// A daemon may put the rule back at any time.
			if reply := p.do("CHECK", a); reply.exit == 0 && !slices.Contains(p.newRules(), r) {
				p.errorf("CHECK without the rule %s: want an error, got %s", r.line, reply)
			}
		}
		process.Until(p.plugin.settle, func() bool { // its repair may cross ours
			p.restore(saved)
			return p.do("CHECK", a).exit == 0
		})
		p.ok("CHECK", a, "with all rules")
		if p.plugin.forget != nil {
			p.must(p.plugin.forget())
			p.refused("CHECK", a, "without the reservation of its address")
		}
		p.ok("DEL", a, "after the faults")
		if p.plugin.unshape != nil {
			b, _ := p.add(p.attach().with(p.plugin.shaped))
			p.ok("CHECK", b, "with shaping")
			p.must(p.plugin.unshape(p))
			if r := p.do("CHECK", b); r.exit == 0 && p.plugin.unshape(p) != nil { // if there is shaping again, it was repaired meanwhile
				p.errorf("CHECK without the shaping: want an error, got %s", r)
			}
		}
		if p.plugin.daemon != nil {
			c, _ := p.fresh()
			p.stopDaemon()
			p.refused("CHECK", c, "without the daemon")
		}
	}},
	{"CHECK fails if the container is known to be unreachable", "0.4.0", func(p *probe) {
		a, res := p.fresh()
		found := false
		for _, l := range res.onHost() {
			if !p.before["link: "+l.Name] { // else other attachments share it, for example a bridge
				found = true
				p.host("ip", "link", "set", l.Name, "down")
				p.refused("CHECK", a, "with the host's end "+l.Name+" down")
			}
		}
		if !found {
			p.errorf("the result lists no link of this attachment on the host: %v", res.Interfaces)
		}
	}},
	{"CHECK works right after ADD, and prints nothing", "0.4.0", func(p *probe) {
		for range 4 {
			a, _ := p.fresh()
			p.ok("CHECK", a, "right after ADD")
		}
	}},
}

// rule is a firewall rule as iptables-save prints it.
type rule struct{ table, line string }

// newRules returns the firewall rules that were added since the item began.
func (p *probe) newRules() (rules []rule) {
	table := ""
	for line := range strings.Lines(p.host("iptables-save")) {
		line = strings.TrimSpace(line)
		if name, ok := strings.CutPrefix(line, "*"); ok {
			table = name
		}
		if strings.HasPrefix(line, "-A ") && !p.before["iptables-nft-save: "+line] && !p.before["iptables-legacy-save: "+line] {
			rules = append(rules, rule{table, line})
		}
	}
	return rules
}

func (p *probe) restore(rules string, args ...string) {
	p.host("sh", append([]string{"-c", `echo "$0" | iptables-restore -w "$@"`, rules}, args...)...)
}

// stopDaemon stops the plugin's daemon until the end of the item.
func (p *probe) stopDaemon() {
	p.undo = append(p.undo, func() error { return p.plugin.daemon(true) })
	p.must(p.plugin.daemon(false))
}

// CNI SPEC section 2: STATUS.
var statusItems = []item{
	{"STATUS is 0 when the plugin is ready, else it fails with an error", "1.1.0", func(p *probe) {
		a := attachment{conf: p.plugin.conf}
		p.ok("STATUS", a, "of a ready plugin")
		a.stdin = "{"
		p.refused("STATUS", a, "with half a document")
	}},
	{"STATUS fails when the daemon is down or the addresses are used up", "1.1.0", func(p *probe) {
		if a := (attachment{conf: p.plugin.conf}); p.plugin.daemon != nil {
			p.stopDaemon()
			p.refused("STATUS", a, "with the daemon down")
			p.must(p.plugin.daemon(true))
			p.ok("STATUS", a, "with the daemon back")
		}
		p.refused("STATUS", p.exhaust(), "with all addresses used up")
	}},
	{"STATUS: 50 is unavailable, 51 also limits existing containers", "1.1.0", func(p *probe) {
		ready := attachment{conf: p.plugin.conf}
		withoutItsPool := func(code uint) {
			if p.plugin.children {
				p.statusUntil(true) // else STATUS may fail for another reason
				p.host("ip", "route", "add", childPool, "via", netlab.InternetAddr)
				p.statusUntil(false)
				p.refused("STATUS", ready, "with a foreign route to its pool", code)
				p.host("ip", "route", "del", childPool, "via", netlab.InternetAddr)
				p.statusUntil(true)
				p.ok("STATUS", ready, "with its pool back")
			}
		}
		withoutItsPool(50)
		a, _ := p.fresh()
		withoutItsPool(51)
		p.ok("DEL", a, "after that")
		p.refused("STATUS", p.exhaust(), "with all addresses used up", 50)
	}},
	{"nothing relies on STATUS being called", "1.1.0", func(p *probe) {
		p.must(p.plugin.stop()) // no STATUS has come since the start
		p.must(p.plugin.start())
		a, _ := p.fresh()
		p.alive(a, "without a STATUS before")
		p.ok("DEL", a, "without a STATUS before")
	}},
	{"other operations work as far as they can while STATUS fails", "1.1.0", func(p *probe) {
		a := p.exhaust()
		p.refused("STATUS", a, "with all addresses used up")
		p.ok("CHECK", a, "while STATUS fails")
		b := p.attach().with(a.conf)
		p.refused("ADD", b, "with all addresses used up")
		p.ok("DEL", b, "of the failed ADD")
		p.ok("GC", p.keep(a.conf, a), "while STATUS fails")
		p.ok("DEL", a, "while STATUS fails")
		p.statusUntil(true)
		p.ok("ADD", b, "after an address is free again")
	}},
	{"STATUS needs no container in the environment", "1.1.0", func(p *probe) {
		a := attachment{conf: p.plugin.conf}
		p.ok("STATUS", a, "with the container's variables unset")
		for _, name := range []string{"CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME", "CNI_ARGS"} {
			a = a.setenv(name, "")
		}
		p.ok("STATUS", a, "with the container's variables empty")
	}},
}

// statusUntil waits until the plugin's daemon has noticed a change of the host.
func (p *probe) statusUntil(ready bool) {
	process.Until(p.plugin.settle, func() bool { return (p.do("STATUS", attachment{conf: p.plugin.conf}).exit == 0) == ready })
}

// exhaust uses the only address of a small pool.
func (p *probe) exhaust() attachment {
	p.need(p.plugin.small != nil, "small address pool")
	p.must(p.plugin.small(true))
	a := p.attach()
	p.ok("STATUS", a, "with a free address")
	a, _ = p.add(a)
	return a
}
