package trace

import (
	"net/netip"
	"testing"
)

// iptables cannot show a native table, so the advice must name the program that has made the chain.
func TestPolicyOfAChainNamesItsProgram(t *testing.T) {
	for _, c := range []struct{ family, table, object, inspect string }{
		{"ip", "filter", "iptables filter FORWARD", "iptables -t filter -S FORWARD"},
		{"ip", "own", "nft ip own FORWARD", "nft -a list chain ip own FORWARD"},
		{"inet", "filter", "nft inet filter FORWARD", "nft -a list chain inet filter FORWARD"},
	} {
		w := &way{rules: &rules{family: ipv4}}
		w.From = netip.MustParseAddr("192.0.2.1")
		w.rule(t.Context(), message{verdict: verdict{
			family:  c.family,
			table:   c.table,
			chain:   "FORWARD",
			verdict: "drop",
		}})
		got := w.stations[0]
		if got.Object != c.object || got.Inspect != c.inspect || got.Why != "policy (drop)" {
			t.Errorf("got %+v, want %+v", got, c)
		}
	}
}
