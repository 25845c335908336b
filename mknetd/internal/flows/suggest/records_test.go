package suggest

import (
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"mknet/mknetd/internal/commands/run/report"
	"mknet/mknetd/internal/flows/advice"
	"mknet/spec/api"
	"mknet/spec/policy"
)

func TestFrom(t *testing.T) {
	query := func(verdict, name, note string) api.Flow {
		return api.Flow{Verdict: verdict, Protocol: api.FlowDNS, QueryType: "A", Name: name, Note: note}
	}
	peer := netip.MustParseAddr("2001:db8::")
	flows := []api.Flow{
		query("allow", "only-asked.test", ""), query("allow", "edge.cdn.test", api.FlowAlias),
		query("allow", "typo.test", ""), query("allow", "typo.test", api.FlowNotFound),
		query("deny", "denied.test", ""), query("deny", "denied.test.lan", ""),
		{Verdict: "deny", Protocol: api.FlowDNS, QueryType: "PTR", Name: "1.2.0.192.in-addr.arpa"},
		{Verdict: "allow", Protocol: "tcp", Peer: peer, Port: 443, Name: "guessed.test", TLS: true},
		{Verdict: "allow", Protocol: api.FlowTLS, Peer: peer, Port: 443, Name: "site.test"},
		{Verdict: "deny", Protocol: api.FlowTLS, Peer: peer, Port: 443, Note: api.FlowNoName},
		{Verdict: "allow", Protocol: "tcp", Peer: peer, Port: 443, Name: "api.test", TLS: true, HandedOver: true},
		{Verdict: "allow", Protocol: "tcp", Peer: peer, Port: 22, Name: "git.test", OtherNames: []string{"neighbour.test"}},
		{Verdict: "allow", Protocol: "tcp", Peer: peer, Port: 22, Note: api.FlowAudited},
	}
	for i := range flows {
		flows[i].Direction = "egress"
	}
	const want = `egressDefault: reject
egress:
- to:
  - {cidr: "2001:db8::/128"}
  protocol: tcp
  ports: [{port: 22}, {port: 443}]
- to:
  - {domain: "git.test"}
  protocol: tcp
  ports: [{port: 22}]
- to:
  - {domain: "api.test", address: "2001:db8::"}
  - {domain: "denied.test"}
  - {domain: "site.test"}
  protocol: tls
  ports: [{port: 443}]
- to:
  - {domain: "neighbour.test"}
  - {domain: "only-asked.test"}
  protocol: udp
  ports: [{port: 53}] # only to look these names up
# warning: neighbour.test shared an address with git.test; if the job connects to both, give it the same ports
# warning: mknet checks no site's name for [2001:db8::]:22, git.test:22. ` +
		`If such a server is a proxy, its entry opens every site: set the key proxy instead
# warning: the command has sent no TLS server name to 2001:db8::. Allowing that address opens all its sites
# left out: deny dns A denied.test.lan
# left out: deny dns PTR 1.2.0.192.in-addr.arpa
`
	got := From(flows, Options{WithDenied: true}).YAML
	if _, err := policy.ParseOwn([]byte(got)); got != want || err != nil {
		t.Errorf("got (%v)\n%s\nwant\n%s", err, got, want)
	}
}

func TestDenialsGetTheCuresOfTheSummary(t *testing.T) {
	peer := netip.MustParseAddr("192.0.2.1")
	denials := []api.Flow{
		{Protocol: api.FlowDNS, QueryType: "A", Name: "a.test"},
		{Protocol: api.FlowDNS, QueryType: "SRV", Name: "_http._tcp.a.test"},
		{Protocol: api.FlowDNS, QueryType: "TXT", Name: "text.test"},
		{Protocol: api.FlowDNS, QueryType: "A", Name: "wiki"},
		{Protocol: api.FlowDNS, QueryType: "A", Name: "wiki.corp.test"},
		{Protocol: api.FlowDNS, QueryType: "A", Name: "*.test"},
		{Protocol: api.FlowDNS, QueryType: "A", Name: "acl.test", Rule: "NetworkACL/top default"},
		{Protocol: "tcp", Peer: peer, Port: 5432, Name: "a.test", Private: true},
		{Protocol: "tcp", Peer: peer, Port: 443, Name: "b.test"},
		{Protocol: "udp", Peer: peer, Port: 443, Name: "quic.test"},
		{Protocol: "icmp", Peer: peer},
		{Protocol: api.FlowTLS, Peer: peer, Port: 443, Name: "ssh.test", Note: api.FlowNotTLS},
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var flows []api.Flow
		for _, i := range random.Perm(len(denials))[:5] {
			f := denials[i]
			f.Verdict = api.FlowDenied
			f.Direction = "egress"
			flows = append(flows, f)
		}
		var got []string
		for _, need := range read(flows, Options{WithDenied: true}).rules.egressNeeds() {
			got = append(got, need.Entry())
		}
		slices.Sort(got)
		summary := report.Of(report.Job{Workload: advice.Workload{Flows: flows}})
		if !slices.Equal(got, summary.Allow) {
			t.Fatalf("the suggestion has %q, and the summary is\n%s", got, summary.Text())
		}
	}
}

func TestKeptRulesStayWhole(t *testing.T) {
	old, err := policy.ParseOwn([]byte(`
egressDefault: reject
egress:
- {to: [{domain: "*.a.test"}, {domain: b.test, address: 10.0.0.1, private: true}], protocol: tls, ports: [{port: 443}]}
- {to: [{cidr: "::/0"}, {securityGroupRef: {name: db}}]}
- {protocol: 47}
ingress:
- {from: [{cidr: 10.0.0.0/8}], protocol: udp, ports: [{portRange: {from: 1, to: 9}}]}
`))
	if err != nil {
		t.Fatal(err)
	}
	peer := netip.MustParseAddr("192.0.2.1")
	covered := api.Flow{Verdict: "allow", Direction: "egress", Protocol: api.FlowTLS, Peer: peer, Port: 443, Name: "x.a.test"}
	text := From([]api.Flow{covered}, Options{Keep: old.Spec}).YAML
	if again, err := policy.ReviewOwn([]byte(text)); err != nil || !reflect.DeepEqual(again, old.Explicit()) {
		t.Errorf("got (%v)\n%s", err, text)
	}
}

func BenchmarkPortScan(b *testing.B) {
	flows := make([]api.Flow, 60_000)
	for i := range flows {
		flows[i] = api.Flow{Verdict: api.FlowDenied, Direction: "egress", Protocol: "tcp", Port: uint16(1 + i)}
		flows[i].Peer = netip.MustParseAddr("192.0.2.1")
	}
	for b.Loop() {
		From(flows, Options{WithDenied: true})
	}
}
