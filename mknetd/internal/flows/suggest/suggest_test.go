package suggest

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"mknet/spec/api"
	"mknet/spec/policy"
)

func TestYAML(t *testing.T) {
	var p Policy
	for _, f := range []api.Flow{
		{Name: "b.example", OtherNames: []string{"a.example"}},
		{Name: "git.example"},
		{Name: "git.example", Private: true},
		{Name: "null"},
		{Name: "*.example"},
		{Name: `x\034.example`},
	} {
		f.Direction, f.Protocol, f.Peer, f.Port = "egress", "tcp", netip.MustParseAddr("192.0.2.1"), 443
		p.Allow(f)
	}
	for i := range byte(5) {
		p.Allow(api.Flow{Direction: "ingress", Protocol: "icmp", Peer: netip.AddrFrom4([4]byte{192, 0, 2, 3 + i})})
	}
	for name, want := range map[string]bool{"_sip._tcp.example": true, "a.example": true, "*": false, "": false} {
		if got := p.Allow(api.Flow{Direction: "egress", Protocol: api.FlowDNS, Name: name}); got != want {
			t.Errorf("a rule for the lookup of %q: %t, want %t", name, got, want)
		}
	}
	const want = `egressDefault: reject
egress:
- to:
  - {domain: "b.example"}
  - {domain: "git.example", private: true}
  - {domain: "null"}
  - {cidr: 192.0.2.1/32}
  protocol: tcp
  ports: [{port: 443}]
- to:
  - {domain: "_sip._tcp.example"}
  - {domain: "a.example"}
  protocol: udp
  ports: [{port: 53}] # only to look these names up
ingress:
- from:
  - {cidr: 192.0.2.3/32}
  - {cidr: 192.0.2.4/30}
  protocol: icmp
`
	if _, err := policy.ParseOwn([]byte(p.YAML())); p.YAML() != want || err != nil {
		t.Errorf("got (%v)\n%s\nwant\n%s", err, p.YAML(), want)
	}
}

func TestAllowsExactlyTheFlows(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, size := range []struct{ peers, ports int }{{0, 0}, {32, 3}, {2000, 1}, {1, 2000}} {
		var p Policy
		want := map[netip.AddrPort]bool{}
		for i := range size.peers * size.ports {
			peer := i / size.ports
			to := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(peer >> 8), byte(peer)}), uint16(65535-i%size.ports))
			want[to] = random.IntN(2) == 0 && p.Allow(api.Flow{Direction: "egress", Protocol: "udp", Peer: to.Addr(), Port: to.Port()})
		}
		own, err := policy.ParseOwn([]byte(p.YAML()))
		if err != nil {
			t.Fatalf("%+v: %v", size, err)
		}
		rules := own.Rules(policy.Egress)
		for to, want := range want {
			got := rules.Default != policy.Deny || slices.ContainsFunc(rules.List, func(r policy.Rule) bool {
				return slices.ContainsFunc(r.CIDRs, func(p netip.Prefix) bool { return p.Contains(to.Addr()) }) &&
					slices.ContainsFunc(r.Ports, func(p policy.PortRange) bool { return p.From <= to.Port() && to.Port() <= p.To })
			})
			if got != want {
				t.Fatalf("%+v: %s is allowed: %t, want %t", size, to, got, want)
			}
		}
	}
}

// Whatever name a guest has asked for, `policy set` takes the suggestion, and that has no other name.
func FuzzSuggestion(f *testing.F) {
	for _, name := range []string{"a.example", "*.example", "A.example.", "1e3", "a\"}\n- {}", "\u212a.example"} {
		f.Add(name, uint8(6), uint16(443))
	}
	f.Fuzz(func(t *testing.T, name string, protocol uint8, port uint16) {
		var p Policy
		peer := netip.MustParseAddr("192.0.2.1")
		p.Allow(api.Flow{Direction: "egress", Protocol: api.FlowDNS, Name: name})
		p.Allow(api.Flow{Direction: "egress", Protocol: policy.Protocol(protocol).String(), Name: name, Peer: peer, Port: port})
		own, err := policy.ParseOwn([]byte(p.YAML()))
		if err != nil {
			t.Fatalf("%v\n%s", err, p.YAML())
		}
		for _, r := range own.Rules(policy.Egress).List {
			named := len(r.CIDRs) == 0 && slices.Equal(r.Domains, []policy.Domain{{Pattern: name}}) && name[0] != '*'
			addressed := len(r.Domains) == 0 && slices.Equal(r.CIDRs, []netip.Prefix{netip.PrefixFrom(peer, 32)})
			if !named && !addressed || r.Protocol == policy.AnyProtocol {
				t.Fatalf("too wide:\n%s", p.YAML())
			}
		}
	})
}
