package links

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// twoLANs makes a host with two links, and returns their indexes.
func twoLANs(t *testing.T) (lans []int) {
	netlab.Clean(t)
	for _, name := range []string{"lan0", "lan1"} {
		netlab.Shell(t, "ip link add $0 up type veth peer name $0-peer", name)
		t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", name) })
		l, err := netlink.LinkByName(name)
		netlab.Must(t, err)
		lans = append(lans, l.Attrs().Index)
	}
	return lans
}

// randomRoute returns one of few enough routes that they often meet.
func randomRoute(random *rand.Rand, f endpoint.Family, lans []int) *netlink.Route {
	address := func(a, b int) netip.Addr {
		if f == endpoint.IPv6 {
			return netip.AddrFrom16([16]byte{0x2a, byte(a), byte(b)})
		}
		return netip.AddrFrom4([4]byte{11, byte(a), byte(b)})
	}
	hop := func() *netlink.NexthopInfo {
		router := address(200, random.IntN(2)).Next().AsSlice()
		return &netlink.NexthopInfo{LinkIndex: lans[random.IntN(2)], Gw: router, Flags: unix.RTNH_F_ONLINK}
	}
	to := netip.PrefixFrom(address(random.IntN(64), random.IntN(4)), []int{15, 16, 22, 24, 24, 24, 24}[random.IntN(7)])
	r := &netlink.Route{Dst: ipnet.From(to.Masked()), Priority: 1 + random.IntN(2), Table: unix.RT_TABLE_MAIN}
	if random.IntN(4) == 0 {
		r.Table = 1000
	}
	switch first := hop(); random.IntN(12) {
	case 0:
		r.LinkIndex = first.LinkIndex
	case 1:
		r.MultiPath = []*netlink.NexthopInfo{first, hop()}
	default:
		r.LinkIndex, r.Gw, r.Flags = first.LinkIndex, first.Gw, first.Flags
	}
	return r
}

// readHost returns all that mknetd learns from the routes. It checks the routers of each network the slow way.
func readHost(t *testing.T, h *Host, f endpoint.Family, pool netip.Prefix) string {
	uplink, none := h.UplinkIn(f, "")
	overlaps, err := h.Overlaps([]Range{{Prefix: pool}})
	netlab.Must(t, err)
	networks, err := h.Networks()
	netlab.Must(t, err)
	hops, err := h.hops()
	netlab.Must(t, err)
	for _, n := range networks {
		var want []netip.Addr
		for _, way := range hops {
			if way.router.IsValid() && way.link == n.Link && way.to.Overlaps(n.Prefix) {
				want = append(want, way.router)
			}
		}
		slices.SortFunc(want, netip.Addr.Compare)
		if want = slices.Compact(want); !slices.Equal(n.Routers, want) {
			t.Fatalf("%s has the routers %v, want %v", n.Prefix, n.Routers, want)
		}
	}
	return fmt.Sprint(uplink, none, overlaps, networks)
}

func TestIgnoredRoutesChangeNothing(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		h, lans, random := New(), twoLANs(t), rand.New(rand.NewPCG(1, 2))
		pool := netip.MustParsePrefix(f.Pick("11.40.0.0/16", "2a28::/16"))
		reports, err := nlio.Subscribe(nlio.Groups{
			Protocol: unix.NETLINK_ROUTE, Numbers: []uint32{unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE},
		})
		netlab.Must(t, err)
		defer reports.Close()
		h.pools.Store(pool, true)
		known, before := h.readLandmarks(), readHost(t, h, f.Family, pool)
		var added []*netlink.Route
		ignored := 0
		for range 300 {
			// The kernel refuses some of these, and then reports nothing.
			switch r := randomRoute(random, f.Family, lans); {
			case len(added) > 0 && random.IntN(4) == 0:
				_ = netlink.RouteDel(added[random.IntN(len(added))])
			case random.IntN(2) == 0:
				_ = netlink.RouteReplace(r)
				added = append(added, r)
			default:
				_ = netlink.RouteAppend(r)
				added = append(added, r)
			}
			var changes []change
			netlab.Must(t, reports.Echo())
			netlab.Must(t, reports.Until(func(kind uint16, data []byte) bool {
				if kind != unix.NLMSG_ERROR {
					changes = appendRoute(changes, data)
				}
				return kind == unix.NLMSG_ERROR
			}))
			now := readHost(t, h, f.Family, pool)
			if slices.ContainsFunc(changes, known.matters) {
				known = h.readLandmarks()
			} else if now != before {
				t.Fatalf("%+v is ignored, but the host was\n%s\nand is\n%s", changes, before, now)
			} else if len(changes) > 0 {
				ignored++
			}
			before = now
		}
		if ignored < 30 {
			t.Errorf("only %d changes are ignored", ignored)
		}
	})
}

func TestWatchBesideManyRoutes(t *testing.T) {
	b, ep := newBench(t), record(t, endpoint.NewGeneration(), 0, "eth0")
	b.build(t, ep)
	const subnet = "100.99.0.0/16" // of an IPAM plugin
	netlab.Must(t, b.EnsurePoolRule(netip.MustParsePrefix(subnet)))
	defer netlab.Run(t, "ip", "rule", "del", "to", subnet)
	routes := func(verb string, block, count int) {
		for _, route := range []string{
			"N1.%d.%d.0/24 via 198.51.100.2", "N2.%d.%d.0/24 dev up0", "N3.%d.%d.0/24 via 198.51.100.2 table 1000",
			"2aN0:%x:%x::/48 via fe80::2 dev up0", "2aN1:%x:%x::/64 dev up0",
		} {
			netlab.Must(t, netlab.Many(count, "route "+verb+" "+strings.Replace(route, "N", fmt.Sprint(block), 1)))
		}
	}
	routes("add", 1, decisiveNetworks)
	netlab.Must(t, netlab.Many(100, "rule add from 15.%d.%d.0/24 lookup 1000 pref 5000"))
	netlab.Eventually(t, time.Minute, func() error { // the arrival of that address is a change
		_, err := netlab.Try("sh", "-c", "ip -6 route show table local dev up0 | grep 'local fe80'")
		return err
	})
	lost := make(chan endpoint.Generation, 100)
	changed := watchFamilies(t, b.Host, func() bool { return true },
		func(gen endpoint.Generation) { lost <- gen }, func(err error) { t.Errorf("the watch broke: %v", err) })

	routes("add", 2, 2000)
	routes("del", 2, 2000)
	netlab.Must(t, netlab.Many(100, "rule del from 15.%d.%d.0/24 lookup 1000 pref 5000"))
	netlab.Run(t, "ip", "route", "flush", "dev", ep.HostLink)
	select {
	case <-lost: // so Watch has read all messages
	case <-time.After(30 * time.Second):
		t.Fatal("no report of an endpoint's lost route")
	}
	select {
	case <-changed:
		t.Fatal("routes and rules to other places were reported")
	case <-time.After(3 * watchSettle):
	}

	for what, route := range map[string]string{
		"a route into a subnet of pods": "100.99.0.7/32 via 198.51.100.2 table 1000",
		"a wider network":               "192.168.0.0/16 dev up0",
		"a router for a network":        "12.0.7.128/25 via 198.51.100.2",
		"a default route in IPv6":       "::/0 via fe80::2 dev up0",
	} {
		for _, verb := range []string{"add", "del"} {
			netlab.Shell(t, "ip route "+verb+" "+route)
			reported(t, changed, verb+" of "+what)
		}
	}
}

// Each request to the kernel and each reading of a sysctl takes dozens of allocations.
func TestReadingCostsLittleForEachForeignObject(t *testing.T) {
	b := newBench(t)
	const routes, links = 2000, 100
	netlab.Must(t, netlab.Many(routes/2, "route add 11.%d.%d.0/24 dev up0"))
	netlab.Must(t, netlab.Many(routes/2, "route add 12.%d.%d.0/24 via "+netlab.InternetAddr))
	netlab.Must(t, netlab.Many(links/2, "link add x%[1]d-%[2]d group 7 type veth peer name y%[1]d-%[2]d"))
	defer netlab.Run(t, "ip", "link", "del", "group", "7")
	watch(t, b.Host, func(endpoint.Generation) {}, func(error) {})
	pools := []Range{{Prefix: endpoint.DefaultPools.Child}}
	for name, c := range map[string]struct {
		read func() error
		most float64
	}{
		"Overlaps": {func() error { _, err := b.Overlaps(pools); return err }, 12 * routes},
		"Networks": {func() error { _, err := b.Networks(); return err }, 12 * routes},
		"Unrouted": {func() error { _, err := b.Unrouted(nil); return err }, routes / 10},
		"Lent":     {func() error { _, err := b.Lent(); return err }, 10 * links},
	} {
		if got := testing.AllocsPerRun(1, func() { netlab.Must(t, c.read()) }); got > c.most {
			t.Errorf("%s allocates %.0f times, want at most %.0f", name, got, c.most)
		}
	}
}
