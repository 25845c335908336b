package lifecycle

import (
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Two attachments in one namespace: each child uses its own veth, also for replies, and
// they do not reach each other inside the namespace. If you delete one, the other still
// works.
func TestTwoAttachmentsInOneNamespace(t *testing.T) {
	n := node.NewDual(t)
	for _, c := range []struct {
		first string
		f     netlab.Family
	}{{"eth0", netlab.IPv4}, {"net1", netlab.IPv4}, {"eth0", netlab.IPv6}} {
		first, f := c.first, c.f
		n.Run(t, "delete "+first+" first/"+f.String(), func(t *testing.T) {
			pod := netlab.New(t)
			a, b := n.Add(t, "c1", pod, "eth0"), n.Add(t, "c1", pod, "net1")
			if a.Subnet == b.Subnet || a.PeerLink == b.PeerLink || a.RouteTable == b.RouteTable {
				t.Fatalf("attachments share something: %s %s %d, %s %s %d", a.Subnet, a.PeerLink, a.RouteTable, b.Subnet, b.PeerLink, b.RouteTable)
			}
			one, two := n.Boot(t, a, "g1"), n.Boot(t, b, "g1")
			netlab.MustPing(t, one.Namespace, f.Internet)
			netlab.MustPing(t, two.Namespace, f.Internet)
			for _, ep := range []string{f.Of(a), f.Of(b)} {
				netlab.Run(t, "ping", "-c1", "-W20", ep)
			}
			wantRepliesOn(t, a.HostLink, b.HostLink, f.Of(a))
			wantRepliesOn(t, b.HostLink, a.HostLink, f.Of(b))
			netlab.MustNotPing(t, one.Namespace, f.Of(b))
			netlab.MustNotPing(t, two.Namespace, f.Of(a))

			goes, stays, left := a, b, two
			if first == "net1" {
				goes, stays, left = b, a, one
			}
			if first == "eth0" {
				one.Halt(t)
			} else {
				two.Halt(t)
			}
			if err := n.Del(t, goes); err != nil {
				t.Fatal(err)
			}
			netlab.MustPing(t, left.Namespace, f.Internet)
			netlab.Run(t, "ping", "-c1", "-W20", f.Of(stays))
			netlab.MustNotPing(t, left.Namespace, f.Of(goes))
			if err := n.Check(t, stays); err != nil {
				t.Errorf("CHECK of the one that stays: %v", err)
			}
			if out := pod.Run(t, "ip", f.Pick("-4", "-6"), "route"); !strings.Contains(out, "default") {
				t.Errorf("the namespace has lost its default route:\n%s", out)
			}
		})
	}
	n.DoctorSilent(t)
}

// wantRepliesOn pings an address, and demands that each reply arrives on its own link. It counts bytes, because a new
// link also sends a few small MLD reports at random times.
func wantRepliesOn(t *testing.T, own, other, addr string) {
	t.Helper()
	const pingBytes = 1300
	var host *netlab.Namespace
	ownBefore := host.LinkCounters(t, own).RxBytes
	otherBefore := host.LinkCounters(t, other).RxBytes
	netlab.Run(t, "ping", "-c3", "-i0.2", "-w60", "-s", strconv.Itoa(pingBytes), addr)
	onOwn := host.LinkCounters(t, own).RxBytes - ownBefore
	onOther := host.LinkCounters(t, other).RxBytes - otherBefore
	if onOwn < 3*pingBytes || onOther >= pingBytes {
		t.Errorf("pinging %s: %s received %d bytes and %s %d; want all replies on the first", addr, own, onOwn, other, onOther)
	}
}
