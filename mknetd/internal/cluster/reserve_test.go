package cluster

import (
	"strings"
	"testing"
)

func TestRequireWithoutClusterCIDRs(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	rollOut("require", one, two)
	a, b := one.pod("a"), two.pod("b")
	a.reaches(t, b)
	captured := r.capture()
	leaksNothing := func(when string) {
		t.Helper()
		sendTo(t, a.ns, b.Addresses()...)
		sendTo(t, one.ns, b.Addresses()...)
		nothingInClear(t, when, captured)
	}
	one.sh("ip link set eth0 mtu 1380" + wakeDaemon)
	one.await(one.mknetd("ready"), "IPv6 needs 1280")
	leaksNothing("if the tunnel is too narrow for IPv6")
	one.sh("ip link set eth0 mtu 1500" + wakeDaemon)
	a.reaches(t, b)

	r.tell("DELETED", "nodes", r.object("n2"))
	one.counts("encrypted", 0)
	leaksNothing("after the deletion of a Node")
	rollOut("require, clusterCIDRs: [10.244.0.0/16]", one)
	leaksNothing("after a restart")
	one.doctorSays("leave in clear", "clusterCIDRs does not cover fd00:244:1::/64")

	rollOut(`require, clusterCIDRs: [10.244.0.0/23, "fd00:244::/47"]`, one)
	one.doctorSays("nothing is wrong")
	if routes := one.sh("ip route; ip -6 route"); strings.Contains(routes, "10.244.2.") || strings.Contains(routes, "fd00:244:2:") {
		t.Errorf("clusterCIDRs has not freed the ranges of the deleted Node:\n%s", routes)
	}
}

// A range that is too wide, such as 10.0.0.0/8, covers the Service of the API server.
func TestCorrectedClusterCIDRsFreeTheAPIServer(t *testing.T) {
	one := newRack(t).plug(1)
	rollOut("never", one)
	one.launch("never, clusterCIDRs: [198.51.100.0/24]")
	one.await("ip route", "unreachable 198.51.100.0/24")
	rollOut("never", one)
}
