package links

import (
	"net/netip"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// Each report makes mknetd read all routes.
func TestWatchIgnoresContainersOfOtherPrograms(t *testing.T) {
	b := newBench(t)
	const pool = "100.99.0.0/16"
	netlab.Must(t, b.EnsurePoolRule(netip.MustParsePrefix(pool)))
	defer netlab.Run(t, "ip", "rule", "del", "to", pool)
	defer netlab.Run(t, "ip", "link", "del", "group", "7")
	// Without IPv6, because its addresses arrive late.
	const raise = " && sysctl -qw net.ipv6.conf.$0.disable_ipv6=1 && ip link set $0 up"
	netlab.Shell(t, "ip link add $0 group 7 type bridge"+raise+" && ip addr add 172.31.0.1/16 dev $0", "docker0")
	for _, name := range []string{"lan0", "pool0", "source0", "hop0", "idle0"} {
		netlab.Shell(t, "ip link add $0 group 7 type veth peer name $0-peer && ip link set $0-peer up"+raise, name)
	}
	netlab.Shell(t, `ip route add 11.0.0.0/8 dev lan0 && ip route add 100.99.0.7 dev pool0 &&
		ip addr add 14.0.0.1/32 dev source0 && ip route add 12.0.0.0/8 via 198.51.100.2 src 14.0.0.1 &&
		ip nexthop add id 7 via 13.0.0.1 dev hop0 onlink && ip route add 13.0.0.0/8 nhid 7`)
	_, _ = b.Uplink("egress0") // it does not exist yet
	changed := watchFamilies(t, b.Host, func() bool { return true },
		func(endpoint.Generation) {}, func(err error) { t.Errorf("the watch broke: %v", err) })
	isQuiet := func() bool {
		select {
		case <-changed:
			return false
		case <-time.After(3 * watchSettle):
			return true
		}
	}
	netlab.Eventually(t, time.Minute, func() error { // the arrival of that address is a change
		_, err := netlab.Try("sh", "-c", "ip -6 route show table local dev up0 | grep 'local fe80'")
		return err
	})
	netlab.Run(t, "ip", "link", "set", "docker0", "mtu", "1400") // Watch gets to know the bridge
	reported(t, changed, "a bridge's MTU")
	for !isQuiet() {
	}

	netlab.Shell(t, `set -e
		ip link add c0 mtu 1400 up master docker0 type veth peer name c0-peer
		ip link add c1 up type veth peer name c1-peer
		ip link set c0-peer up
		ip link set c1-peer up
		ip addr add 10.77.0.1/32 dev c1
		ip addr add fe80::1/64 dev c1 nodad
		ip route add 10.77.0.2 dev c1
		ip route add 2001:db8:77::2 dev c1
		ip link del c0
		ip link del c1`)
	if !isQuiet() {
		t.Fatal("the links of containers were reported")
	}

	// The kernel reports none of the routes that the first four delete.
	for _, command := range []string{
		"link set lan0 down",
		"link set pool0 down",
		"addr del 14.0.0.1/32 dev source0",
		"nexthop del id 7",
		"link add egress0 group 7 type veth peer name egress0-peer",
		"addr add 14.0.0.2/32 dev egress0",
		"link set egress0 name other0",
		"addr add 100.99.0.8/32 dev idle0",
		"addr add 15.0.0.1/24 dev source0",
		"link set docker0 down",
	} {
		netlab.Shell(t, "ip "+command)
		reported(t, changed, command)
	}
}
