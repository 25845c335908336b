package lifecycle

import (
	"fmt"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A DHCP socket keeps its namespace, so the kernel does not delete the veth as for other modes.
func TestGCFindsGuestsWithoutNamespace(t *testing.T) {
	n := node.New(t, "auditInterval: 0s")
	w, stays := n.AddWorkload(t, "tap", "vm", nil), n.AddWorkload(t, "tap", "stays", nil)
	n.AddResult(t, node.Call{ContainerID: "vm", Netns: w.Sandbox.Path(), IfName: "eth1", Config: node.Keys{"mode": "tap"}})
	w.Sandbox.Remove(t)
	netlab.Eventually(t, node.Patience, func() error { // the kernel may be slow
		_, err := n.Client(t).GC(t.Context(), api.GCRequest{Network: node.Network})
		netlab.Must(t, err)
		if left := n.List(t); len(left) != 1 || left[0].Generation != stays.Endpoint.Generation {
			return fmt.Errorf("%d endpoints are left", len(left))
		}
		return nil
	})
	n.DoctorSilent(t)
}

// The audit of a full node needs many minutes to reach each endpoint. Its check of the
// firewall comes much more often.
func TestAuditFindsGuestsWithoutNamespace(t *testing.T) {
	n := node.New(t, "auditInterval: 10h")
	w, stays := n.BootWorkload(t, "tap", "vm", nil), n.BootWorkload(t, "tap", "stays", nil)
	n.DoctorSilent(t) // outlasts the audit of the start
	w.Stop()
	w.Sandbox.Remove(t)
	netlab.Run(t, "sh", "-ec", "iptables -A FORWARD -s 192.0.2.1; iptables -D FORWARD -s 192.0.2.1") // starts that check
	n.WaitDeleted(t, w.Endpoint)
	stays.DHCP(t)
}

func testDeviceWithTheNameOfTheInterface(t *testing.T, n *node.Node) {
	node.Vnet(t, "eth0")
	w := n.AddWorkload(t, "netdev", "web", node.Keys{"device": "eth0"})
	netlab.Must(t, w.CNI(t, n, "CHECK"))
	netlab.Must(t, n.Del(t, w.Endpoint))
	n.DoctorSilent(t)
}

// All namespaces share one small table of neighbours, and the host needs it too.
func testGuestsAddNoNeighbours(t *testing.T, n *node.Node) {
	for _, kind := range []string{"tap", "clone", "netdev"} {
		w := n.BootWorkload(t, kind, kind, nil)
		gateway := w.Endpoint.GuestView().Gateway.String()
		w.Run(t, "ip", "addr", "add", "192.0.2.77", "dev", "ens1")
		_, _ = w.Try("busybox", "arping", "-c1", "-w1", "-I", "ens1", "-s", "192.0.2.77", gateway) // gets no reply
		w.Run(t, "ip", "addr", "del", "192.0.2.77/32", "dev", "ens1")
		netlab.MustPing(t, w.Namespace, gateway)
		if list := w.Sandbox.Run(t, "ip", "neigh"); strings.Contains(list, "192.0.2.77") {
			t.Errorf("%s: the namespace has learned a foreign address:\n%s", kind, list)
		}
	}
	n.DoctorSilent(t)
}
