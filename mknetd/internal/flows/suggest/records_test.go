package suggest

import (
	"net/netip"
	"testing"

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
  - {domain: "git.test"}
  - {cidr: "2001:db8::/128"}
  protocol: tcp
  ports: [{port: 22}]
- to:
  - {domain: "api.test", address: "2001:db8::"}
  - {domain: "site.test"}
  protocol: tls
  ports: [{port: 443}]
- to:
  - {domain: "denied.test"}
  - {domain: "neighbour.test"}
  - {domain: "only-asked.test"}
  protocol: udp
  ports: [{port: 53}] # only to look these names up
# warning: neighbour.test shared an address with git.test; if the job connects to both, give it the same ports
# left out: deny dns A denied.test.lan
# left out: deny dns PTR 1.2.0.192.in-addr.arpa
# left out: deny tls [2001:db8::]:443 no-name
`
	got := From(flows, Options{WithDenied: true}).YAML
	if _, err := policy.ParseOwn([]byte(got)); got != want || err != nil {
		t.Errorf("got (%v)\n%s\nwant\n%s", err, got, want)
	}
}
