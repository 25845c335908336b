package links

import (
	"fmt"
	"slices"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestNetworksAreThoseWithNeighbours(t *testing.T) {
	b := newBench(t)
	b.build(t, record(t, endpoint.NewGeneration(), 0, "eth0"))
	netlab.Run(t, "sh", "-ec", `
ip link add lan0 up type veth peer name lan1; ip link set lan1 up
ip address add 2001:db8:1::7/128 dev lan0 nodad; ip route add 2001:db8:1::/64 dev lan0
ip route add 100.64.0.0/10 dev lan0 table 77
ip route add 192.0.2.9/32 dev lan0; ip route add 10.7.0.0/16 via 192.0.2.9; ip route add 224.0.0.0/4 dev lan0
ip route add 100.70.0.0/16 nexthop via 100.64.0.1 dev lan0 onlink nexthop via 100.64.0.2 dev lan0 onlink
ip route add ::ffff:0:0/96 dev lan0; sysctl -w net.ipv6.neigh.lan0.retrans_time_ms=5000
ip route add unreachable 10.8.0.0/16
ip tuntap add vpn0 mode tun; ip link set vpn0 up; ip route add 0.0.0.0/1 dev vpn0`)
	defer netlab.Run(t, "sh", "-ec", "ip link del lan0; ip link del vpn0; ip route del 10.8.0.0/16")
	networks, err := b.Networks()
	var got []string
	for _, n := range networks {
		got = append(got, fmt.Sprint(n.Prefix, n.Routers, n.SearchTime))
	}
	want := []string{"100.64.0.0/10 [100.64.0.1 100.64.0.2] 3s", netlab.IPv4.Uplink + " [" + netlab.InternetAddr + "] 3s", "2001:db8:1::/64 [] 15s"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("Networks() = %q, %v, want %q", got, err, want)
	}
}
