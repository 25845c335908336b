package advice

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// dnsmasq can answer NXDOMAIN for the type AAAA of a name that has an IPv4 address.
func TestNameWithOneAnswerIsKnown(t *testing.T) {
	lookup := func(name, kind, note string) api.Flow {
		return api.Flow{Verdict: api.FlowAllowed, Protocol: api.FlowDNS, Name: name, QueryType: kind, Note: note}
	}
	listed := policy.GroupEgress{To: []policy.Peer{{Domain: "half.test"}, {Domain: "none.test"}}, Protocol: policy.TLS}
	adviser := New(Workload{
		Spec: policy.SecurityGroupSpec{Egress: []policy.GroupEgress{listed}},
		Flows: []api.Flow{
			lookup("half.test", "A", ""), lookup("half.test", "AAAA", ""), lookup("half.test", "AAAA", api.FlowNotFound),
			lookup("none.test", "A", ""), lookup("none.test", "AAAA", ""),
			lookup("none.test", "A", api.FlowNotFound), lookup("none.test", "AAAA", api.FlowNotFound),
		},
	})
	adviser.HintUnknownName()
	if hints := adviser.Hints(); len(hints) != 1 || !strings.HasPrefix(hints[0], "none.test is allowed") {
		t.Errorf("got the hints %q, want one about none.test", hints)
	}
}

// An entry for the proxy's address would open every site.
func TestHintNamesOnlyASitesAddress(t *testing.T) {
	for want, proxied := range map[string]bool{
		"192.0.2.1, an address of a.test,": false,
		"a.test through the proxy":         true,
	} {
		f := api.Flow{
			Verdict:  api.FlowDenied,
			Protocol: api.FlowTLS,
			Name:     "a.test",
			Peer:     netip.MustParseAddr("192.0.2.1"),
			Port:     443,
			Note:     api.FlowNoName,
			Proxied:  proxied,
		}
		adviser := New(Workload{Flows: []api.Flow{f}})
		adviser.Cure(summary.Line{Flow: f})
		if hints := adviser.Hints(); len(hints) != 1 || !strings.HasPrefix(hints[0], "a connection to "+want+" had no TLS") {
			t.Errorf("got the hints %q, want one about %s", hints, want)
		}
	}
}
