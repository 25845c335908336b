package firewall

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// rules runs iptables once for each line.
func (l *lab) rules(lines ...string) {
	l.t.Helper()
	for _, line := range lines {
		l.ipt(strings.Fields(line)...)
	}
}

// network connects a namespace that is no endpoint. The host has the address PREFIX.1, the
// namespace PREFIX.2.
func (l *lab) network(link, prefix string) *netlab.Namespace {
	ns := netlab.New(l.t)
	veth(l.t, netlab.End{Link: link, Addr: prefix + ".1/24"}, netlab.End{NS: ns, Link: "eth0", Addr: prefix + ".2/24"})
	forward(l.t, link)
	family.Run(l.t, ns, "ip", "route", "add", "default", "via", prefix+".1")
	family.Run(l.t, l.internet, "ip", "route", "add", prefix+".0/24", "via", netlab.HostAddr)
	return ns
}

// A deny wins, whether it came before mknet's rules or after them. A default does not.
func TestDenyOfTheAdministrator(t *testing.T) {
	const deny = " -p tcp --dport 81 -j REJECT"
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c, p := l.child(1, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Allow }), l.pod(2)
		serve(t, l.internet, "0.0.0.0:80")
		serve(t, l.internet, "0.0.0.0:81")
		l.rules("-N DOCKER-USER", "-A DOCKER-USER"+deny, "-N ufw-reject-forward", "-A ufw-reject-forward -j REJECT")
		defer l.rules("-F FORWARD", "-F INPUT", "-F DOCKER-USER", "-X DOCKER-USER", "-F ufw-reject-forward", "-X ufw-reject-forward")
		for _, rules := range [][]string{
			{"-A FORWARD" + deny},
			{"-F FORWARD", "-A FORWARD -j DOCKER-USER"},
			{"-A FORWARD -j DOCKER-USER", "-A FORWARD -j ufw-reject-forward"},
			{"-F FORWARD", "-A FORWARD" + deny, "-A FORWARD -m comment --comment default -j REJECT", "-A FORWARD -s 192.0.2.1 -j DROP"},
		} {
			l.rules(rules...)
			l.share()
			placed := l.lines()
			for _, w := range []*workload{c, p} {
				mustReach(t, w.Namespace, "tcp4", netlab.InternetAddr+":80", netlab.HostAddr)
				_ = mustNotReach(t, w.Namespace, "tcp4", netlab.InternetAddr+":81")
			}
			if was := l.share(); was != nil || !slices.Equal(placed, l.lines()) || strings.Count(l.ipt("-S", "FORWARD"), "MKNET-PASS") != 1 {
				t.Errorf("%q: faults %v, rules:\n%s", rules, was, l.ipt("-S", "FORWARD"))
			}
			l.rules("-F FORWARD")
			l.share()
		}
		serve(t, nil, "0.0.0.0:81")
		mustReach(t, c.Namespace, "tcp4", netlab.HostAddr+":81", c.ep.Address.String())
		l.rules("-I FORWARD -j REJECT", "-A INPUT"+deny)
		if was := l.share(); was != nil {
			t.Errorf("a foreign rule counts as a fault: %v", was)
		}
		_ = mustNotReach(t, p.Namespace, "tcp4", netlab.InternetAddr+":80")
		_ = mustNotReach(t, c.Namespace, "tcp4", netlab.HostAddr+":81")
	})
}

// Foreign packets pass unchanged, also with our bits in their mark or from the child pool.
func TestPacketsOfOthers(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c, docker := l.child(1), l.network("docker0", "172.30.200")
		s := serve(t, l.internet, "0.0.0.0:80")
		l.rules("-t mangle -A PREROUTING -i docker0 -j MARK --set-mark 0x1f00")
		defer l.rules("-t mangle -F PREROUTING")
		family.Run(t, docker, "ip", "addr", "add", c.ep.Address.String(), "dev", "lo")
		if err := attempt(t, docker, "udp4", c.ep.Address.String(), netlab.InternetAddr+":80"); err == nil || len(s.peers()) > 0 {
			t.Error("a foreign link may send with the address of a child")
		}
		mustReach(t, docker, "tcp4", netlab.InternetAddr+":80", "172.30.200.2")
	})
}

// VPNs exempt traffic by marks such as 51820. No bit of one may count as a reason to drop.
func TestMarksOfTheAdministrator(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		serve(t, l.internet, "0.0.0.0:80")
		defer l.rules("-t mangle -F PREROUTING", "-t nat -F PREROUTING")
		strict := []*workload{l.child(1), l.pod(2, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Deny })}
		l.rules("-t nat -A PREROUTING -d " + metadata + " -j DNAT --to-destination " + netlab.InternetAddr)
		for _, mark := range []string{"0xffffffff", "0"} {
			l.rules("-t mangle -A PREROUTING -j MARK --set-mark " + mark)
			for _, w := range strict {
				mustReach(t, w.Namespace, "tcp4", netlab.InternetAddr+":80", netlab.HostAddr)
				_ = mustNotReach(t, w.Namespace, "tcp4", metadata+":80")
			}
		}
	})
}

// Machines on a bridge that is an uplink reach each other, but the host routes nothing for them.
func TestBridgedFrames(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		family.Run(t, host, "ip", "link", "add", "br0", "up", "type", "bridge", "nf_call_iptables", "1")
		defer family.Run(t, host, "ip", "link", "del", "br0")
		family.Run(t, host, "ip", "addr", "add", "10.9.9.1/24", "dev", "br0")
		forward(t, "br0")
		vm, lan := netlab.New(t), netlab.New(t)
		for n, ns := range map[string]*netlab.Namespace{"2": vm, "3": lan} {
			veth(t, netlab.End{Link: "port" + n}, netlab.End{NS: ns, Link: "eth0", Addr: "10.9.9." + n + "/24"})
			family.Run(t, host, "ip", "link", "set", "port"+n, "master", "br0")
		}
		family.Run(t, vm, "ip", "route", "add", "default", "via", "10.9.9.1")
		family.Run(t, l.internet, "ip", "route", "add", "10.9.9.0/24", "via", netlab.HostAddr)
		serve(t, lan, "0.0.0.0:80")
		serve(t, l.internet, "0.0.0.0:80")
		mustReach(t, vm, "tcp4", netlab.InternetAddr+":80", "10.9.9.2")
		bridge := []string{"br0"}
		for _, up := range []Uplinks{{Egress: bridge, NotRouting: bridge}, {Egress: bridge, NoRouter: true, Bridges: bridge}} {
			if _, err := l.fw.EnsureShared(ctx(t), up); err != nil {
				t.Fatal(err)
			}
			mustReach(t, vm, "tcp4", "10.9.9.3:80", "10.9.9.2")
			_ = mustNotReach(t, vm, "tcp4", netlab.InternetAddr+":80")
		}
	})
}

// The host routes no foreign packet that belongs to no connection, such as a scanner's.
func TestStrayPacketsAreNotRouted(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		icmp, reply := family.Pick("ip4:icmp", "ip6:ipv6-icmp"), family.Pick("\x00\x00\xff\xff", "\x81\x00\x00\x00")+"\x00\x00\x00\x00"
		inner := l.network("inner", "10.9.9")
		serve(t, inner, "0.0.0.0:80")
		l.rules("-t raw -A PREROUTING -p tcp -j CT --notrack")
		defer l.ipt("-t", "raw", "-D", "PREROUTING", "-p", "tcp", "-j", "CT", "--notrack")
		var from, to net.PacketConn
		var errFrom, errTo error
		within(t, l.internet, func() { from, errFrom = net.ListenPacket(icmp, family.Say("0.0.0.0")) })
		within(t, inner, func() { to, errTo = net.ListenPacket(icmp, family.Say("0.0.0.0")) })
		if err := errors.Join(errFrom, errTo); err != nil {
			t.Fatal(err)
		}
		defer from.Close()
		defer to.Close()
		replyArrives := func() bool { // a reply without a request is INVALID for conntrack
			if _, err := from.WriteTo([]byte(reply), &net.IPAddr{IP: net.ParseIP(family.Say("10.9.9.2"))}); err != nil {
				t.Fatal(err)
			}
			netlab.Flush(t)
			for {
				// In IPv6 the socket gets neighbour discovery too.
				if got, err := netlab.Waiting(to); err != nil || !ipv6() || got[0] == reply[0] {
					return err == nil
				}
			}
		}
		mustReach(t, l.internet, "tcp4", "10.9.9.2:80", netlab.InternetAddr)
		if !replyArrives() {
			t.Fatal("a router does not forward the reply")
		}
		uplink := []string{netlab.UplinkName}
		if _, err := l.fw.EnsureShared(ctx(t), Uplinks{Egress: uplink, NotRouting: uplink}); err != nil {
			t.Fatal(err)
		}
		if replyArrives() {
			t.Error("the host routes a reply without a request")
		}
		_ = mustNotReach(t, l.internet, "tcp4", "10.9.9.2:80")
	})
}

func TestNodePortWithPolicyDrop(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour, func(c *Config) { c.Remote = []netip.Prefix{netip.MustParsePrefix("10.9.9.0/24")} })
		remote := l.network("node2", "10.9.9")
		serve(t, remote, "0.0.0.0:80")
		serve(t, l.internet, "0.0.0.0:80")
		l.rules("-P FORWARD DROP", "-t nat -A PREROUTING -p tcp --dport 30080 -j DNAT --to-destination 10.9.9.2:80")
		defer l.rules("-P FORWARD ACCEPT", "-t nat -F PREROUTING")
		mustReach(t, l.internet, "tcp4", netlab.HostAddr+":30080", netlab.InternetAddr)
		_ = mustNotReach(t, remote, "tcp4", netlab.InternetAddr+":80")
		if err := l.fw.SetRemote(ctx(t), nil); err != nil {
			t.Fatal(err)
		}
		_ = mustNotReach(t, l.internet, "tcp4", netlab.HostAddr+":30080")
	})
}

// Native rules that iptables cannot print stop no repair, wherever they stand.
func TestReloadWithNativeRules(t *testing.T) {
	netlab.Clean(t)
	l := newLab(t, "nft")
	c := l.child(1)
	serve(t, l.internet, "0.0.0.0:80")
	serve(t, l.internet, "0.0.0.0:81")
	defer netlab.Run(t, "nft", "flush", "ruleset")
	for _, change := range []string{
		`flush ruleset; table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop;
			ct state established,related accept; meta l4proto tcp ct original proto-dst { 81, 82 } reject; }; }`,
		"insert rule ip filter INPUT ct state vmap { invalid : drop }; insert rule ip nat POSTROUTING oifname eth9 masquerade",
		"insert rule ip security MKNET-FROM ct state new drop; add rule ip nat MKNET-POST oifname eth9 masquerade",
		"flush ruleset; table ip filter { chain FORWARD { type filter hook forward priority 0; tcp dport 81 reject; drop; }; chain input { type filter hook input priority 0; }; }",
	} {
		netlab.Run(t, "nft", change)
		l.share()
		l.add(c.ep)
		if got := l.faults(c.ep); got != nil {
			t.Errorf("nft %s: %q", change, got)
		}
		mustReach(t, c.Namespace, "tcp4", netlab.InternetAddr+":80", netlab.HostAddr)
		_ = mustNotReach(t, c.Namespace, "tcp4", netlab.InternetAddr+":81")
	}
	if _, err := l.fw.Purge(ctx(t)); err != nil || strings.Contains(netlab.Run(t, "nft", "list", "ruleset"), "MK") {
		t.Errorf("purge: %v, left:\n%s", err, netlab.Run(t, "nft", "list", "ruleset"))
	}
}

func TestRefusedTableStopsNoOther(t *testing.T) {
	netlab.Clean(t)
	l := newLab(t, "nft")
	for _, table := range []string{"raw", "security", "nat", "filter"} {
		netlab.Run(t, "nft", "flush", "ruleset")
		owner, err := nft.Table{Name: table, Flags: nft.Owned}.Make()
		if err != nil {
			t.Fatal(err)
		}
		_, err = l.fw.EnsureShared(ctx(t), l.fw.up)
		if e, ok := errors.AsType[*TableError](err); !ok || !slices.Equal(e.Tables, []string{table}) {
			t.Errorf("another program owns %s: got %v", table, err)
		}
		for _, fault := range l.faults() {
			if !strings.Contains(fault, "-t "+table+" ") && !strings.Contains(fault, " "+table+" ") {
				t.Errorf("another program owns %s: %s", table, fault)
			}
		}
		owner.Close()
	}
}

func TestChildrenWithPodAccess(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		allow := func(e *endpoint.Endpoint) { e.PodAccess = endpoint.Allow }
		a, b, closed := l.child(1, allow), l.child(2, allow), l.child(3)
		serve(t, b.Namespace, addrPort(b.ep.Address, 80))
		serve(t, closed.Namespace, addrPort(closed.ep.Address, 80))
		mustReach(t, a.Namespace, "tcp4", addrPort(b.ep.Address, 80), a.ep.Address.String())
		_ = mustNotReach(t, a.Namespace, "tcp4", addrPort(closed.ep.Address, 80))
		_ = mustNotReach(t, closed.Namespace, "tcp4", addrPort(b.ep.Address, 80))
	})
}

func TestFlavourOfTheNode(t *testing.T) {
	const rule, kubelet, ours = "\n-A INPUT -j ACCEPT", "\n:KUBE-IPTABLES-HINT - [0:0]", "\n:MKNET-PRE - [0:0]"
	for _, c := range []struct{ name, legacy, nft, want string }{
		{"no rules", "", "", "nft"},
		{"a stray legacy rule beside kubelet", rule, kubelet, "nft"},
		{"a stray legacy rule beside more rules", rule, rule + rule, "nft"},
		{"kubelet uses legacy", kubelet, rule, "legacy"},
		{"only legacy rules", rule, "", "legacy"},
		{"an earlier mknetd chose legacy", ours, kubelet, "legacy"},
	} {
		if got := flavourOf(c.legacy, c.nft); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
