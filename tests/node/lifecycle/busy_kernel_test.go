package lifecycle

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The kernel makes the local route of an IPv6 address in the background, and CHECK looks for it.
func TestCheckPassesRightAfterAddOnABusyKernel(t *testing.T) {
	n := node.NewDual(t)
	backlog := netlab.AddressBacklog(t)
	ns := netlab.New(t)
	for _, ifName := range []string{"eth0", "net1", "net2"} { // the later ones have the first one's addresses too
		netlab.Shell(t, backlog)
		ep := n.Add(t, "kid", ns, ifName)
		if err := n.Check(t, ep); err != nil {
			t.Errorf("%s: %v", ifName, err)
		}
	}
}
