package links

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/procsys"
	"mknet/spec/endpoint"
)

// Network is a range of addresses that the host reaches without a router.
type Network struct {
	Prefix  netip.Prefix
	Link    int          // index
	Routers []netip.Addr // on this link, of other routes that overlap the prefix

	SearchTime time.Duration // how long the kernel asks for an address that no machine has
}

// hop is one way of a route. Without a router it leads to neighbours.
type hop struct {
	to     netip.Prefix
	link   int
	router netip.Addr
}

func (h hop) isNetwork() bool { return !h.router.IsValid() && !h.to.IsSingleIP() }

// Networks returns the networks on links of other programs that have neighbours. It asks the routes
// of all tables, because an address from DHCPv6 has no prefix. Call it after Watch reports a change.
func (h *Host) Networks() (networks []Network, err error) {
	hops, err := h.hops()
	if err != nil {
		return nil, err
	}
	var used []int
	for _, way := range hops {
		if way.isNetwork() {
			used = append(used, way.link)
		}
	}
	links, err := h.foreignLinks(used...)
	if err != nil {
		return nil, err
	}
	networks = slices.DeleteFunc(networksOf(hops), func(n Network) bool {
		l := links[n.Link]
		if l == nil {
			return true
		}
		_, ours := markOf(l)
		return ours || l.Attrs().RawFlags&(unix.IFF_NOARP|unix.IFF_LOOPBACK) != 0
	})
	for i := range networks {
		n := &networks[i]
		f := endpoint.FamilyOf(n.Prefix.Addr())
		if i > 0 && networks[i-1].Link == n.Link && endpoint.FamilyOf(networks[i-1].Prefix.Addr()) == f {
			n.SearchTime = networks[i-1].SearchTime
		} else {
			n.SearchTime = searchTime(links[n.Link].Attrs().Name, f)
		}
		slices.SortFunc(n.Routers, netip.Addr.Compare)
		n.Routers = slices.Compact(n.Routers)
	}
	slices.SortFunc(networks, func(a, b Network) int { return cmp.Or(a.Prefix.Compare(b.Prefix), a.Link-b.Link) })
	return networks, nil
}

// networksOf returns the networks with their routers, sorted by link. In the order of prefixes, a hop follows all that
// contain it, so one pass finds each overlap.
func networksOf(hops []hop) (networks []Network) {
	slices.SortFunc(hops, func(a, b hop) int {
		return cmp.Or(a.link-b.link, a.to.Compare(b.to), a.router.Compare(b.router))
	})
	var wider []hop        // those that contain the current hop
	place := map[hop]int{} // in networks
	for _, way := range slices.Compact(hops) {
		wider = slices.DeleteFunc(wider, func(w hop) bool { return w.link != way.link || !w.to.Overlaps(way.to) })
		if way.isNetwork() {
			place[way] = len(networks)
			networks = append(networks, Network{Prefix: way.to, Link: way.link})
		}
		for _, w := range wider {
			direct, routed := w, way
			if way.isNetwork() {
				direct, routed = way, w
			}
			if direct.isNetwork() && routed.router.IsValid() {
				n := &networks[place[direct]]
				n.Routers = append(n.Routers, routed.router)
			}
		}
		wider = append(wider, way)
	}
	return networks
}

// searchTime is 0 if the link is gone. A router advertisement can change the time.
func searchTime(link string, f endpoint.Family) time.Duration {
	number := func(key string) time.Duration {
		text, _ := procsys.Read(fmt.Sprintf("net/ipv%d/neigh/%s/%s", f, link, key))
		n, _ := strconv.Atoi(text)
		return time.Duration(n)
	}
	return (number("mcast_solicit") + number("app_solicit")) * number("retrans_time_ms") * time.Millisecond
}

// Equal reports whether both have the same routes.
func (n Network) Equal(o Network) bool {
	return n.Prefix == o.Prefix && n.Link == o.Link && slices.Equal(n.Routers, o.Routers)
}

func staysOnLink(to netip.Prefix) bool {
	return to.Addr().IsMulticast() || to.Addr().Is6() && to.Addr().IsLinkLocalUnicast()
}

// hops returns the ways of forwarded packets, without those to endpoints.
func (h *Host) hops() (all []hop, err error) {
	err = fib.Each(netlink.FAMILY_ALL, netlink.Route{Type: unix.RTN_UNICAST}, func(r netlink.Route) {
		to := ipnet.Prefix(r.Dst) // not valid in ::ffff:0:0/96
		if r.Protocol == Protocol || r.Via != nil || !to.IsValid() || staysOnLink(to) {
			return
		}
		all = append(all, hop{to, r.LinkIndex, addrOf(r.Gw)})
		for _, way := range r.MultiPath {
			if way.Via == nil {
				all = append(all, hop{to, way.LinkIndex, addrOf(way.Gw)})
			}
		}
	})
	return all, err
}
