package links

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/procsys"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// A list of the host's links or qdiscs would allocate for each of them.
func TestLifeOfAnEndpointListsNoOtherLink(t *testing.T) {
	b := newBench(t)
	life := func() {
		ep := record(t, endpoint.NewGeneration(), 0, "eth0")
		ep.Bandwidth = &endpoint.Bandwidth{IngressRate: 50e9, EgressRate: 1e6}
		b.build(t, ep)
		b.healthy(t, ep)
		netlab.Run(t, "ip", "link", "del", ep.HostLink) // as the end of its namespace would
		b.tearDown(t, ep)
	}
	alone := testing.AllocsPerRun(1, life)
	const others = 100
	defer netlab.Run(t, "ip", "link", "del", "group", "7")
	for i := range others {
		attrs := netlink.LinkAttrs{Name: fmt.Sprint("other", i), Group: 7, NumTxQueues: 1, NumRxQueues: 1}
		l := &netlink.Veth{LinkAttrs: attrs, PeerName: fmt.Sprint("peer", i)}
		if err := netlink.LinkAdd(l); err != nil {
			t.Fatal(err)
		}
		if err := netlink.LinkSetUp(l); err != nil {
			t.Fatal(err)
		}
	}
	if more := testing.AllocsPerRun(1, life) - alone; more > 2*others {
		t.Errorf("%d other links cost %.0f allocations more", others, more)
	}
}

func TestSysctlsByNetlinkAreThoseOfTheFiles(t *testing.T) {
	b, ep := newBench(t), record(t, endpoint.NewGeneration(), 0, "eth0")
	b.build(t, ep)
	defer b.tearDown(t, ep)
	l, err := netlink.LinkByName(ep.HostLink)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"forwarding", "rp_filter", "drop_unicast_in_l2_multicast"} {
		for _, want := range []string{"1", "0"} {
			if err := SetSysctl(netns.SocketPerRequest(), l, name, want); err != nil {
				t.Fatal(err)
			}
			file, _ := procsys.Read("net/ipv4/conf/" + ep.HostLink + "/" + name)
			if _, got, err := HostLinkWithSysctl(ep, name); got != want || file != want {
				t.Errorf("%s: netlink has %q (%v) and the file %q, want %s", name, got, err, file, want)
			}
		}
	}
}

func TestTUNHasNoQdiscForEachQueue(t *testing.T) {
	b, ep := newBench(t), record(t, endpoint.NewGeneration(), 0, "eth0")
	b.build(t, ep)
	defer b.tearDown(t, ep)
	if qdiscs := b.lab.Run(t, "tc", "qdisc", "show", "dev", "eth0"); !strings.HasPrefix(qdiscs, "qdisc noqueue") {
		t.Error(qdiscs)
	}
}

func TestWatchedHostReadsOnlyForeignLinks(t *testing.T) {
	b, ep := newBench(t), record(t, endpoint.NewGeneration(), 0, "eth0")
	b.build(t, ep)
	defer b.tearDown(t, ep)
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watching.Go(func() { b.Watch(ctx, onlyIPv4, func() {}, func(endpoint.Generation) {}, func(error) {}) })
	allButOurs := func() {
		t.Helper()
		netlab.Eventually(t, time.Minute, func() error {
			all, _ := b.links()
			if found, err := b.foreignLinks(slices.Collect(maps.Keys(all))...); err != nil || len(found) != len(all)-1 {
				return fmt.Errorf("%d of %d links are foreign: %w", len(found), len(all), err)
			}
			return nil
		})
	}
	allButOurs()
	netlab.Run(t, "sh", "-ec", "ip link add br0 type bridge; ip link set up0 master br0; ip link set up0 nomaster; ip link add br1 type bridge")
	defer netlab.Run(t, "sh", "-ec", "ip link del br0; ip link del br1")
	allButOurs()
}

func TestNewestNamespaceHasTheLowestID(t *testing.T) {
	b, ep := newBench(t), record(t, endpoint.NewGeneration(), 0, "eth0")
	const earlier = highestNamespaceID - 70
	for _, id := range []int{earlier, highestNamespaceID - 1, 3, -1} {
		b.nsIDs.note(id)
	}
	b.build(t, ep)
	defer b.tearDown(t, ep)
	l, err := netlink.LinkByName(ep.HostLink)
	netlab.Must(t, err)
	if got := l.Attrs().NetNsID; got != earlier-1 {
		t.Errorf("the namespace has the ID %d, want %d", got, earlier-1)
	}
}
