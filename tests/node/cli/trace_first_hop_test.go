package cli

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A guest's packet to its namespace never reaches the host, so no way through the host is true.
func testTraceRefusesTheFirstHop(t *testing.T, n *node.Node) {
	ep := n.BootWorkload(t, "tap", "vm", nil).Endpoint
	for _, to := range []string{ep.Gateway.String(), ep.Gateway.String() + ":80", ep.TransitPeer.String() + ":80"} {
		said := n.Command("trace", "vm", to)
		netlab.Contains(t, said, "is in the namespace of "+ep.Address.String())
		if strings.Contains(said, "PASSES") {
			t.Errorf("%s: %s", to, said)
		}
	}
	n.WantTrace(t, "vm", ep.TransitHost.String(), "PASSES")
}
