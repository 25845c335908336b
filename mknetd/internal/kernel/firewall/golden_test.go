package firewall

import (
	"net/netip"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/golden"
)

// The golden files have the rules as iptables-restore gets them. spec/endpoint/group.go explains
// the groups, and datapath/bpf/marks.h the marks.
func TestGoldenRules(t *testing.T) {
	ip, prefix := netip.MustParseAddr, netip.MustParsePrefix
	child := endpoint.Endpoint{
		Generation: endpoint.Generation{0x01, 0x23, 0x45, 0x67, 0x89, 0xab}, Mode: endpoint.Tap,
		Address: ip("198.51.100.2"), IPv6: endpoint.IP{Address: ip("2001:db8:c::2")},
		DNS: endpoint.DNS{Nameservers: []string{"169.254.169.254", "192.0.2.53", "fd00:ec2::254", "2001:db8::53"}},
	}
	clone := child
	clone.Generation[1], clone.Address, clone.IPv6.Address = 0xff, ip("198.51.100.6"), ip("2001:db8:c::6")
	clone.Guest.Address = prefix("198.51.100.2/30")

	hosts := map[string]func(f *Firewall) []endpoint.Endpoint{
		// A host that was no router, with a child, its clone and a published port.
		"host": func(f *Firewall) []endpoint.Endpoint {
			f.cfg.ConnLimit, f.cfg.Metadata = 1000, []netip.Addr{ip("169.254.169.254"), ip("fd00:ec2::254")}
			f.up = Uplinks{Egress: []string{"eth0"}, Address: ip("192.0.2.1"), Sole: true, NotRouting: []string{"eth0", "br0"}}
			if f.bridges = map[string]bool{"br0": true}; f.family == endpoint.IPv6 {
				f.up.Address, f.up.NoRouter, f.up.Bridges = ip("2001:db8::1"), true, []string{"br0"}
			}
			f.cfg.HasProxy = true
			published := Port{"tcp", 8080}
			f.ports = Ports{Taken: []Port{published}, Own: []Mapping{{Port: published, To: netip.AddrPortFrom(child.IP(f.family).Address, 80)}}}
			return []endpoint.Endpoint{child, clone}
		},
		// A node with two egresses and routed IPv6, on a kernel without the table security.
		"cluster": func(f *Firewall) []endpoint.Endpoint {
			f.guard, f.inCluster, f.cfg.Routed6, f.up.Egress = "mangle", true, true, []string{"eth0", "eth1"}
			f.cfg.Remote = []netip.Prefix{prefix("203.0.113.0/24"), prefix("2001:db8:e::/48")}
			return nil
		},
	}
	for name, prepare := range hosts {
		for _, d := range dialects {
			f := &Firewall{
				tools: tools{dialect: d}, guard: "security", dnsUsers: map[netip.Addr]map[endpoint.Generation]bool{},
				cfg: Config{ChildPool: prefix("198.51.100.0/25"), TransitPool: prefix("198.51.100.128/25"), ChildPool6: prefix("2001:db8:c::/64")},
			}
			golden.Check(t, name+"-"+d.command, allRules(f, prepare(f)).text())
		}
	}
}

func allRules(f *Firewall, children []endpoint.Endpoint) script {
	f.learnResolvers(children...)
	out, want := script{}, f.shared()
	for _, c := range want.chains {
		out.add(c.table, ":"+c.chain+" - [0:0]")
		out.add(c.table, each(c.rules, "-A "+c.chain+" %s")...)
	}
	for _, b := range want.builtins {
		out.add(b.table, each(b.jumps, "-A "+b.chain+" %s")...)
	}
	empty := f.treesOf(nil)
	for _, ep := range children {
		empty.add(out, ep)
	}
	return out
}
