package main

import (
	"fmt"
	"strings"
)

// Exit codes of mk-shim (shim/main.go).
const (
	shimStale         = 4
	shimOldGeneration = 11
)

func (c *child) in(verb string) string {
	return "cnitool " + verb + " multikernel /run/netns/" + c.netns
}

// shim is the shell variable with the process ID of the current mk-shim.
func (c *child) shim() string { return fmt.Sprintf("shim_%s_%d", c.name, c.boots) }

func (d *demo) add() {
	d.chapter("The runtime asks for two networks")
	for _, c := range d.children {
		d.step("the runtime makes a namespace", d.primary, "ip netns add "+c.netns, expect{})
		d.step("CNI ADD", d.primary, c.in("add"), expect{has: []string{`"eth0"`}})
		d.step("CNI CHECK", d.primary, c.in("check"), expect{})
		c.Endpoint = d.endpoint(c.netns)
	}
	d.step("mknetd has both", d.primary, "mknetd endpoints", expect{has: []string{d.children[0].Address.String(), d.children[1].Address.String(), "READY"}})
	d.step("a second ADD of the same interface is an error", d.primary, d.children[0].in("add")+" | head -1", expect{fails: true})
}

// connect boots a child and gives it its endpoint.
func (d *demo) connect(c *child) {
	d.chapter(c.name + " boots, and gets its network")
	if err := c.boot(c); err != nil {
		panic(err)
	}
	c.boots++
	d.step("a secret for both sides", d.primary, "mk-shim token /run/token-"+c.shim(), expect{})
	secret := d.do(d.primary, "base64 /run/token-"+c.shim())
	d.do(c.machine, fmt.Sprintf(`umask 077; mkdir -p /run/agent-%s && cd /run/agent-%s && echo %s | base64 -d >token
echo '{"sandboxID":"%s","sandboxGeneration":"boot-%d","endpointGeneration":"%s"}' >identity`, c.name, c.name, secret, c.name, c.boots, c.Generation))
	d.startAgent(c, c.allow)
	if c.boots > 1 {
		d.step("the old mk-shim is refused: this is another boot", d.primary, "wait $"+c.oldShim(), expect{status: shimOldGeneration})
		d.step("and has configured nothing", c.machine, "ip -o link", expect{lacks: []string{"mkn0"}})
	}
	d.start(d.primary, c.shim(), c.shimCommand(c.boots))
	d.linked(c)
	d.step("its interface", c.machine, "ip addr show mkn0", expect{has: []string{c.Address.String() + "/30", "mtu 1400"}})
	d.step("mknetd knows which boot has the network", d.primary, "mknetd endpoints "+c.Generation.String(), expect{has: []string{fmt.Sprintf("boot-%d", c.boots)}})
	d.page(c.machine, "web_"+c.name, "0.0.0.0:80")
	d.carries(c)
}

func (c *child) oldShim() string { return fmt.Sprintf("shim_%s_%d", c.name, c.boots-1) }

func (c *child) shimCommand(boot int) string {
	return fmt.Sprintf("mk-shim run --endpoint %s --sandbox-id %s --sandbox-generation boot-%d --agent %s --token /run/token-%s --keepalive 20s --connect-timeout 10m",
		c.Generation, c.name, boot, c.dial, c.shim())
}

// startAgent starts mk-agent. allow is the vsock CID that may connect; 0 means the host.
func (d *demo) startAgent(c *child, allow int) {
	line := fmt.Sprintf("mk-agent run --listen %s --identity /run/agent-%s/identity --token /run/agent-%s/token", c.listen, c.name, c.name)
	if allow != 0 {
		line += fmt.Sprintf(" --allow-cid %d", allow)
	}
	d.start(c.machine, "agent_"+c.name, line)
}

func (d *demo) linked(c *child) {
	d.step(c.name+" reaches its gateway", c.machine, "ping -c1 -W2 "+c.Gateway.String(), expect{await: true})
}

// killAgent shows that mk-shim connects to the next mk-agent.
func (d *demo) killAgent(c *child) {
	d.chapter("mk-agent of " + c.name + " is killed")
	host := &machine{Shell: c.Shell, name: c.name} // the shell that started the child
	kill := fmt.Sprintf("kill -KILL $agent_%s; wait $agent_%s", c.name, c.name)
	d.step("kill", host, kill, expect{status: 128 + 9})
	if strings.HasPrefix(c.listen, "vsock:") {
		d.startAgent(c, 4242)
		d.step("an mk-agent that expects another host refuses mk-shim", host, "grep 'CID [0-9]* is not allowed' /run/log/agent_"+c.name, expect{await: true})
		d.step("no packet passes", c.machine, "ping -c1 -W2 "+c.Gateway.String(), expect{fails: true})
		d.do(host, kill+"; true")
	}
	d.startAgent(c, c.allow)
	d.linked(c)
	d.step("mk-shim is still the same", d.primary, "kill -0 $"+c.shim(), expect{})
}

// killChild shows that a rebooted child needs a new binding.
func (d *demo) killChild(c *child) {
	d.chapter(c.name + " is killed")
	if c.enter == "" {
		c.Kill()
	} else {
		d.step("its processes end", d.primary, fmt.Sprintf("kill -KILL $%s $agent_%s $web_%s; wait $%s $agent_%s $web_%s", c.name, c.name, c.name, c.name, c.name, c.name), expect{status: 128 + 9})
	}
	d.connect(c)
	d.step("mknetd refuses a mk-shim for the boot before", d.primary, c.shimCommand(c.boots-1), expect{status: shimStale, has: []string{fmt.Sprintf("boot-%d", c.boots)}})
}

func (d *demo) del() {
	d.chapter("The runtime gives the networks back")
	for _, c := range d.children {
		// DEL is refused, or queued if mknetd answers late. tests/node/lifecycle checks its error code.
		d.do(d.primary, c.in("del")+" || true")
		d.step("CNI DEL waits while mk-shim runs", d.primary, "mknetd endpoints -o json "+c.Generation.String(), expect{has: []string{`"deleteRequested"`, `"READY"`}, await: true})
		d.step("mk-shim ends", d.primary, fmt.Sprintf("kill $%s; wait $%s", c.shim(), c.shim()), expect{})
		d.step("the refused DEL is completed", d.primary, "mknetd endpoints", expect{lacks: []string{c.Address.String()}, await: true})
	}
	one, two := d.children[0], d.children[1]
	d.step("DEL again succeeds", d.primary, one.in("del"), expect{})
	d.step("and again", d.primary, one.in("del"), expect{})
	d.step("a namespace disappears before its DEL", d.primary, "ip netns del "+two.netns, expect{})
	d.step("DEL succeeds all the same", d.primary, two.in("del"), expect{})
	d.step("mknetd has no endpoint", d.primary, "mknetd endpoints -o json", expect{has: []string{`"endpoints": []`}, await: true})
	d.consistent()
}

func (d *demo) nothingLeft() {
	d.chapter("Nothing is left")
	for _, c := range d.children {
		host := &machine{Shell: c.Shell, name: c.name}
		d.step("mk-agent ends", host, fmt.Sprintf("kill $agent_%s; wait $agent_%s", c.name, c.name), expect{})
		d.step("mkn0 stays for the next mk-agent, without a carrier", c.machine, "ip -o link show mkn0", expect{has: []string{"NO-CARRIER"}, await: true})
		d.step("there is nothing else in "+c.name, c.machine, "ip link del mkn0; ip -o link; ip route", expect{lacks: []string{"mkn", "172.30."}})
	}
	d.step("mknetd ends", d.primary, "kill $mknetd; wait $mknetd", expect{})
	d.step("purge removes what all endpoints share", d.primary, "mknetd purge --yes", expect{})
	d.step("nothing is left on the host", d.primary, "ip -o link; ip -n "+d.children[0].netns+" -o link; ip -n "+d.children[0].netns+" rule; ip route; iptables-save; conntrack -L 2>/dev/null; ls /sys/fs/bpf",
		expect{lacks: []string{"mkv", "mkhost", "lxc", "MK-", "MKNET", "eth0", "lookup 1", "dev lo", "src=172.30.", "src=10.88.", "mknet"}})
	for _, g := range d.vsock {
		fault := ""
		if n := g.Connections(); n > 0 {
			fault = fmt.Sprintf("there are %d", n)
		}
		d.verdict(fmt.Sprintf("no vsock connection is left at CID %d", g.CID), "", fault)
	}
}
