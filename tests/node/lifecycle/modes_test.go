package lifecycle

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func TestEveryMode(t *testing.T) {
	suite.Quick(t)
	n := node.NewDual(t)
	open := node.Keys{"podAccess": "allow"}
	pod := n.BootWorkload(t, "veth", "pod", open)
	inPod, outside := netlab.ServeTCP(t, pod.Namespace, pod.Addr()+":80"), netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	inPod6, outside6 := netlab.ServeTCP(t, pod.Namespace, netlab.At(pod.AddrIn(netlab.IPv6), 80)), netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr6, 80))
	var all []*node.Workload
	for _, kind := range node.Kinds() {
		w := n.BootWorkload(t, kind, "w-"+kind, open)
		for _, addr := range []string{":80", ":81", "[::]:80", "[::]:81"} {
			netlab.ServeTCP(t, w.Namespace, addr)
		}
		all = append(all, w)
	}
	each := func(step string, f func(*testing.T, *node.Workload)) {
		for _, w := range all {
			t.Run(step+"/"+w.Endpoint.ContainerID, func(t *testing.T) { f(t, w) })
		}
	}
	each("traffic", func(t *testing.T, w *node.Workload) {
		for _, f := range netlab.Families {
			netlab.MustConnect(t, w.Namespace, f.Pick(outside, outside6))
			netlab.MustConnect(t, w.Namespace, f.Pick(inPod, inPod6))
			netlab.MustConnect(t, nil, netlab.At(w.AddrIn(f), 81))
			for _, other := range all {
				if other != w {
					netlab.MustConnect(t, w.Namespace, netlab.At(other.AddrIn(f), 81))
				}
			}
		}
		netlab.Must(t, w.CNI(t, n, "CHECK"))
		n.WantTrace(t, w.Endpoint.ContainerID, inPod, "PASSES")
		if !w.Endpoint.Mode.HasShim() { // a shim reports only every few seconds
			netlab.Contains(t, n.Command("endpoints", w.Endpoint.ContainerID), "outcome: delivered", w.Endpoint.KernelArgument())
		}
	})
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, node.OnlyPort80), "--config", n.Config)
	n.Kill(t)
	each("policy without mknetd", func(t *testing.T, w *node.Workload) {
		for _, f := range netlab.Families {
			netlab.MustConnect(t, pod.Namespace, netlab.At(w.AddrIn(f), 80))
			netlab.MustNotConnect(t, pod.Namespace, netlab.At(w.AddrIn(f), 81))
			netlab.Run(t, "ip", "route", "del", w.AddrIn(f))
		}
		if w.Endpoint.Guest.IsClone() {
			w.Sandbox.Run(t, "tc", "qdisc", "del", "dev", "tap0", "clsact")
		} else if w.Endpoint.Device.Name != "" {
			netlab.Run(t, "tc", "qdisc", "del", "dev", w.Endpoint.Device.Name, "clsact")
		}
	})
	n.Start(t)
	each("repair", func(t *testing.T, w *node.Workload) {
		netlab.MustConnect(t, w.Namespace, outside)
		netlab.MustConnect(t, w.Namespace, outside6)
		if w.Endpoint.Mode.HasNIC() {
			w.DHCP(t)
		}
		netlab.Must(t, w.CNI(t, n, "CHECK"))
	})
	n.DoctorSilent(t)
	for _, w := range all {
		w.Stop()
	}
	n.WantTrace(t, "pod", "w-tap:80", "no guest uses the device")
	_, err := n.CNI(t, node.Call{Verb: "GC", Config: node.Keys{"cni.dev/valid-attachments": []any{}}})
	netlab.Must(t, err)
	each("GC", func(t *testing.T, w *node.Workload) {
		n.WaitDeleted(t, w.Endpoint)
		node.Gone(t, w.Endpoint)
		if links, err := netlab.LinksIn(w.Sandbox.Path()); err != nil || len(links) > 1 {
			t.Errorf("the namespace still has %v (%v)", links, err)
		}
	})
}
