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

// Networks returns the networks on links of other programs that have neighbours. It asks the routes
// of all tables, because an address from DHCPv6 has no prefix. Call it after Watch reports a change.
func (h *Host) Networks() (networks []Network, err error) {
	hops, err := h.hops()
	if err != nil {
		return nil, err
	}
	links, err := h.foreignLinks()
	if err != nil {
		return nil, err
	}
	for _, direct := range hops {
		l := links[direct.link]
		if direct.router.IsValid() || direct.to.IsSingleIP() || l == nil || l.Attrs().RawFlags&(unix.IFF_NOARP|unix.IFF_LOOPBACK) != 0 {
			continue
		}
		if _, ours := markOf(l); ours {
			continue
		}
		n := Network{Prefix: direct.to, Link: direct.link, SearchTime: searchTime(l.Attrs().Name, endpoint.FamilyOf(direct.to.Addr()))}
		for _, other := range hops {
			if other.router.IsValid() && other.link == n.Link && other.to.Overlaps(n.Prefix) {
				n.Routers = append(n.Routers, other.router)
			}
		}
		slices.SortFunc(n.Routers, netip.Addr.Compare)
		n.Routers = slices.Compact(n.Routers)
		networks = append(networks, n)
	}
	slices.SortFunc(networks, func(a, b Network) int { return cmp.Or(a.Prefix.Compare(b.Prefix), a.Link-b.Link) })
	return slices.CompactFunc(networks, Network.Equal), nil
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

// hops returns the ways of forwarded packets, without those to endpoints.
func (h *Host) hops() (all []hop, err error) {
	routes, err := nsHandle{route: h.route}.routesOf(netlink.FAMILY_ALL, unix.RT_TABLE_UNSPEC, func(r netlink.Route) bool {
		to := ipnet.Prefix(r.Dst) // not valid in ::ffff:0:0/96
		local := to.Addr().IsMulticast() || to.Addr().Is6() && to.Addr().IsLinkLocalUnicast()
		return r.Type == unix.RTN_UNICAST && r.Protocol != Protocol && r.Via == nil && to.IsValid() && !local
	})
	for _, r := range routes {
		all = append(all, hop{ipnet.Prefix(r.Dst), r.LinkIndex, addrOf(r.Gw)})
		for _, way := range r.MultiPath {
			if way.Via == nil {
				all = append(all, hop{ipnet.Prefix(r.Dst), way.LinkIndex, addrOf(way.Gw)})
			}
		}
	}
	return all, err
}
