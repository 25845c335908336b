package repair

import (
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// On a full node the audit comes seldom, so the kernel's report must start the repair.
func TestHostSideIsRepairedWithoutAnAudit(t *testing.T) {
	n := node.NewDual(t, "auditInterval: 10h")
	type damaged struct {
		*node.Workload
		damage string
	}
	var all []damaged // one endpoint for each damage, because mknetd looks again after a repair
	for _, c := range []struct {
		damage string
		kinds  []string
	}{
		{"ip link set LINK mtu 1300", node.Kinds()},
		{"sysctl net.ipv4.conf.LINK.forwarding=0", node.Kinds()},
		{"tc filter del dev LINK ingress", node.Kinds()},
		{"tc qdisc del dev LINK clsact", node.Kinds()},
		{"ip link set LINK group 0", []string{"veth"}},
		{"ip neigh del ADDRESS dev LINK", []string{"veth"}},
		{"sysctl net.ipv4.conf.LINK.rp_filter=1", []string{"veth"}},
		{"ip neigh del IPV6 dev LINK", []string{"veth"}},
		{"ip route del IPV6", []string{"veth"}},
		{"ip -6 addr flush dev LINK", []string{"veth", "tap"}},
		{"ip link set LINK down", []string{"veth"}},
		{"tc qdisc del dev DEVICE clsact", []string{"netdev"}},
	} {
		for _, kind := range c.kinds {
			all = append(all, damaged{n.BootWorkload(t, kind, fmt.Sprint(kind, len(all)), nil), c.damage})
		}
	}
	// The repairs that follow a new device would hide a failure. Start returns when none is left.
	n.Stop(t)
	n.Start(t)
	for _, w := range all {
		t.Run(w.damage+"/"+w.Endpoint.ContainerID, func(t *testing.T) {
			ep := w.Endpoint
			netlab.Shell(t, strings.NewReplacer("LINK", ep.HostLink, "ADDRESS", w.Addr(), "IPV6", w.AddrIn(netlab.IPv6), "DEVICE", ep.Device.Name).Replace(w.damage))
			n.DoctorExplains(t, w.Namespace, "objects: ")
			n.AwaitRepair(t) // not by CHECK, which would start a repair
			if ep.Device.Name != "" {
				netlab.Contains(t, netlab.Run(t, "tc", "filter", "show", "dev", ep.Device.Name, "ingress"), "mknet-relay")
			}
			netlab.MustPing(t, w.Namespace, netlab.InternetAddr)
			netlab.MustPing(t, w.Namespace, netlab.InternetAddr6)
		})
	}
	n.DoctorSilent(t)
}

// TestEveryMode in tests/node/lifecycle shows that the tools pass a sound endpoint.
// Here they must find a broken one.
func TestFaultsOfEveryMode(t *testing.T) {
	n := node.New(t, node.PodPool, "auditInterval: 0s")
	open := node.Keys{"podAccess": "allow"}
	n.BootWorkload(t, "veth", "pod", open)
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, node.OnlyPort80), "--config", n.Config)
	var all []*node.Workload
	for _, kind := range node.Kinds() {
		w := n.BootWorkload(t, kind, "w-"+kind, open)
		n.WantTrace(t, "pod", w.Endpoint.ContainerID+":81", "DROPPED", "web")
		netlab.Run(t, "tc", "filter", "del", "dev", w.Endpoint.HostLink, "egress")
		netlab.Contains(t, fmt.Sprint(w.CNI(t, n, "CHECK")), w.Endpoint.HostLink+"-egress")
		all = append(all, w)
	}
	netlab.Contains(t, strings.Join(n.Doctor(t, "objects"), "\n"), fmt.Sprintf("-egress and %d more: not attached", len(all)-1))
	for _, w := range all {
		w.Stop()
		netlab.Must(t, n.Del(t, w.Endpoint))
	}
}
