package lifecycle

import (
	"slices"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A runtime lists only the attachments of the network that it collects.
func TestGCKeepsListedEndpointsAndOtherNetworks(t *testing.T) {
	n := node.New(t)
	listed := n.Add(t, "listed", netlab.New(t), "eth0")
	stale := n.Add(t, "stale", netlab.New(t), "eth0")
	for _, c := range []struct {
		network string
		deleted []endpoint.Generation
	}{
		{"other", nil},
		{node.Network, []endpoint.Generation{stale.Generation}},
	} {
		valid := []api.GCAttachment{{ContainerID: "listed", IfName: "eth0"}}
		reply, err := n.Client(t).GC(t.Context(), api.GCRequest{Network: c.network, Valid: &valid})
		netlab.Must(t, err)
		if left := n.List(t); !slices.Equal(reply.Deleted, c.deleted) || len(left) != 2-len(c.deleted) {
			t.Fatalf("GC of %s has left %d endpoints: %+v, want deleted %v", c.network, len(left), reply, c.deleted)
		}
	}
	netlab.Must(t, n.Check(t, listed))
	n.DoctorSilent(t)
}
