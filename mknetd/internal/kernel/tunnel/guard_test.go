package tunnel_test

import (
	"fmt"
	"net"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/kernel/tunnel/tunneltest"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestNoBarePacketLeavesForAPod(t *testing.T) {
	suite.Quick(t)
	other := tunneltest.OtherNode(t)
	join(t, other)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		gateway := f.Pick(there.Addr.String(), there.IPv6.Addr.String())
		netlab.Run(t, "sh", "-ec", "ip "+f.Pick("-4", "-6")+" route flush proto 110; ip route add default via "+gateway)
		var atGateway *net.UDPConn
		other.Do(t, func() { atGateway = tunneltest.Listen(t, "::") })
		from := tunneltest.Listen(t, f.Pick(here.Addr.String(), here.IPv6.Addr.String()))
		for _, to := range []string{f.Pick(tunneltest.PodThere, tunneltest.PodThere6), gateway} {
			_, _ = from.WriteTo([]byte(to), &net.UDPAddr{IP: net.ParseIP(to), Port: 7000}) // a drop is an error too
		}
		buffer := make([]byte, 100)
		_ = atGateway.SetReadDeadline(time.Now().Add(time.Minute))
		if n, err := atGateway.Read(buffer); string(buffer[:n]) != gateway {
			t.Errorf("the gateway got a packet for %s: %v", buffer[:n], err)
		}
	})
}

// Packets to a node's own address take no tunnel: the replies to a pod with hostNetwork that binds
// that address, and the requests of a pod that is not masqueraded.
func TestPodsReachTheAddressOfAnotherNode(t *testing.T) {
	other := tunneltest.OtherNode(t)
	join(t, other)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		node, pod := f.Pick(here.Addr.String(), here.IPv6.Addr.String()), f.Pick(tunneltest.PodThere, tunneltest.PodThere6)
		netlab.MustPing(t, nil, pod, "-I", node)
		netlab.MustPing(t, other, node, "-I", pod)
	})
}

func TestGuardTakesTheLargestCluster(t *testing.T) {
	tunneltest.OtherNode(t)
	var peers []tunnel.Node
	for i := range 5000 {
		peers = append(peers, tunneltest.NodeWith(fmt.Sprintf("172.20.%d.%d", i/128, i%128), fmt.Sprintf("10.%d.%d.0/24", i/128, i%128*2), fmt.Sprintf("fd00:1:%x::/64", i)))
	}
	peers = append(peers, peers[0]) // a replaced machine has two Nodes
	plan := tunnel.PlanFor(tunnel.Topology{Self: here, Others: peers, Port: tunnel.DefaultPort})
	netlab.Must(t, tunnel.ApplyGuard(plan))
	netlab.Contains(t, netlab.Run(t, "nft", "list", "table", "ip6", tunnel.GuardTable), "fd00:1:1387::")
}
