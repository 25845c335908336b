package access

import (
	"net/netip"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// All tests of closed ways rely on this: the lab's probes take no open way for closed.
func testProbesFindEveryOpenWay(t *testing.T, n *node.Node) {
	var all []*node.Workload
	for _, kind := range node.Kinds() {
		all = append(all, n.BootWorkload(t, kind, kind, node.Keys{"podAccess": "allow"}))
	}
	for _, f := range netlab.Families {
		for i, from := range all {
			to := all[(i+1)%len(all)]
			netlab.ListenSilentlyIn(t, to.Namespace, f)
			if err := netlab.ProbeTCP(from.Namespace, netip.Addr{}, netlab.At(to.AddrIn(f), 80)); err != nil {
				t.Errorf("%s from %s to %s: %v", f, from.Endpoint.ContainerID, to.Endpoint.ContainerID, err)
			}
			if err := netlab.ProbePing(from.Namespace, f.Internet); err != nil {
				t.Errorf("%s from %s to the internet: %v", f, from.Endpoint.ContainerID, err)
			}
		}
	}

	child, server := n.Boot(t, n.Add(t, "slow", netlab.New(t), "eth0"), "1"), netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	for name, probe := range map[string]func() error{
		"TCP":          func() error { return netlab.ProbeTCP(child.Namespace, netip.Addr{}, server) },
		"ping":         func() error { return netlab.ProbePing(child.Namespace, netlab.InternetAddr) },
		"ping in IPv6": func() error { return netlab.ProbePing(child.Namespace, netlab.InternetAddr6) },
	} {
		netlab.Must(t, child.Shim.Pause())
		time.AfterFunc(700*time.Millisecond, func() { child.Shim.Signal(syscall.SIGCONT) })
		if err := probe(); err != nil {
			t.Errorf("%s through a pump that pauses: %v", name, err)
		}
	}
}
