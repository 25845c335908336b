package node

import (
	"fmt"
	"testing"

	"mknet/tests/lab/netlab"
)

// AwaitEgress waits until mknetd has chosen this link as its egress.
func (n *Node) AwaitEgress(t testing.TB, link string) {
	t.Helper()
	netlab.Eventually(t, Patience, func() error {
		c, err := n.Client(t).Config(t.Context())
		if err == nil && c.Egress != link {
			err = fmt.Errorf("the egress is %q, want %s", c.Egress, link)
		}
		return err
	})
}
