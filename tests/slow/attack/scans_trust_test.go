package attack

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A monitoring pod asks all machines at once, and every second one is off. A sandbox does the same.
func TestDeadMachinesHideNoLivingOne(t *testing.T) {
	n := node.NewDual(t, "metricsAddress: 127.0.0.1:9464")
	netlab.Run(t, "sh", "-ec", "ip tuntap add vpn0 mode tun; ip link set vpn0 up")
	defer netlab.Run(t, "ip", "link", "del", "vpn0")
	monitor := n.BootWorkload(t, "veth", "monitor", nil)
	box := n.BootWorkload(t, "veth", "box", node.WithPolicy(`{"egressDefault": "reject", "egress": [{"protocol": "udp"}]}`))
	noDrops := func() bool {
		return strings.Contains(netlab.Run(t, "curl", "-sS", "--noproxy", "*", "127.0.0.1:9464/metrics"), "\nmknet_neighbour_drops_total 0\n")
	}
	var l lan
	for _, f := range netlab.Families {
		l = newLAN(t, n, f)
		server := netlab.ListenUDPIn(t, n.Internet, f.Family, 9)
		scan(t, monitor, machines, func(i int) netip.Addr { return l.address(silentPart, i) })
		for i := range 20 {
			scan(t, monitor, 1, func(int) netip.Addr { return l.address(livePart, i) })
			if _, err := netlab.Arrived(t, server); err != nil {
				t.Fatalf("%s: %v", l.address(livePart, i), err)
			}
		}
	}
	if !noDrops() {
		t.Error("the metric counts drops of a trusted pod")
	}
	scan(t, box, 1200, func(i int) netip.Addr { return l.address(gonePart, i) })
	recorded := slices.ContainsFunc(n.FlowsOf(t, "box"), func(f api.Flow) bool { return f.Verdict == api.FlowDenied && f.Rule == "neighbour-share" })
	if places := l.unanswered(t, gonePart); places > 256 || !recorded || noDrops() {
		t.Errorf("the sandbox has %d places; its drops are recorded: %v, and counted: %v", places, recorded, !noDrops())
	}
}
