package links

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nlio"
)

// A host with BGP or a large VPN has many routes, and they change all the time. But they share a few next hops,
// and only the widest routes of each decide the results of Uplink, Reach and Networks. This file tells those
// routes from the others, and their links from those of containers.

// nextHop is what many routes have in common.
type nextHop struct {
	family, table, kind byte
	link                uint32
	router              netip.Addr
	multipath           bool
	isNetwork           bool // it has no router, and leads to more than one address
}

// decisiveNetworks exceeds the number of networks in which the data path limits scans.
const decisiveNetworks = 2048

// decisive returns how many of the next hop's routes count.
func (n nextHop) decisive() int {
	if n.isNetwork {
		return decisiveNetworks
	}
	return 1
}

// rank orders the routes of a next hop as Uplink does: the widest first.
type rank struct {
	to     netip.Prefix
	metric uint32
}

func (a rank) compare(b rank) int {
	return cmp.Or(a.to.Bits()-b.to.Bits(), cmp.Compare(a.metric, b.metric), a.to.Compare(b.to))
}

// weight says when a change matters. Each change matters if it touches a pool or a landmark's destination.
type weight byte

const (
	always    weight = iota
	byRank           // a route of another program
	byLink           // a link, its addresses, and the routes that the kernel makes for each of them
	onlyPools        // a route to one neighbour, such as a container
)

// change is a change of the host, or a route in a dump. The zero value always matters.
type change struct {
	weight
	nextHop
	rank
	source netip.Addr // the kernel deletes the route with this address, and does not report that
}

// addressChanges reads an address's message. It returns a change for the address, and one for its network.
func addressChanges(data []byte) (all []change) {
	head, attributes := nl.DeserializeIfAddrmsg(data), nlio.Behind(data, unix.SizeofIfAddrmsg)
	peer, _ := netip.AddrFromSlice(attributes.Get(unix.IFA_ADDRESS))
	local, _ := netip.AddrFromSlice(attributes.Get(unix.IFA_LOCAL))
	for _, to := range []netip.Prefix{Single(cmp.Or(local, peer)), netip.PrefixFrom(peer, int(head.Prefixlen))} {
		all = append(all, change{weight: byLink, nextHop: nextHop{link: head.Index}, rank: rank{to: to}})
	}
	return all
}

func weigh(head *nl.RtMsg, n nextHop, to netip.Prefix) weight {
	ofKernel := head.Protocol == unix.RTPROT_KERNEL || head.Table == unix.RT_TABLE_LOCAL
	isAddress := head.Table == unix.RT_TABLE_LOCAL && to.IsSingleIP() && n.kind != unix.RTN_BROADCAST
	switch {
	case head.Protocol == Protocol || head.Protocol == ClusterProtocol:
		return always
	case ofKernel && (isAddress || staysOnLink(to)):
		return byLink
	case ofKernel:
		return always
	case n.kind == unix.RTN_UNICAST && to.IsSingleIP() && !n.router.IsValid() && !n.multipath:
		return onlyPools
	}
	return byRank
}

// appendRoute reads a route's message, and appends a change for each next hop.
func appendRoute(all []change, data []byte) []change {
	head, attributes := nl.DeserializeRtMsg(data), nlio.Behind(data, unix.SizeofRtMsg)
	addr, isSet := netip.AddrFromSlice(attributes.Get(unix.RTA_DST))
	if !isSet && head.Family == unix.AF_INET {
		addr = netip.IPv4Unspecified()
	} else if !isSet {
		addr = netip.IPv6Unspecified()
	}
	to := netip.PrefixFrom(addr, int(head.Dst_len))
	source, _ := netip.AddrFromSlice(attributes.Get(unix.RTA_PREFSRC))
	hops := attributes.Get(unix.RTA_MULTIPATH)
	add := func(link, details nlio.Attrs) {
		n := nextHop{family: head.Family, table: head.Table, kind: head.Type, link: link.Uint32()}
		n.multipath = hops != nil
		n.router, _ = netip.AddrFromSlice(details.Get(unix.RTA_GATEWAY))
		if via := details.Get(unix.RTA_VIA); via != nil {
			n.router, _ = netip.AddrFromSlice(via[2:]) // after the family
		}
		n.isNetwork = n.kind == unix.RTN_UNICAST && !n.router.IsValid() && !to.IsSingleIP()
		r := rank{to: to}
		if !n.isNetwork {
			r.metric = attributes.Get(unix.RTA_PRIORITY).Uint32()
		}
		all = append(all, change{weigh(head, n, to), n, r, source})
	}
	if hops == nil {
		add(attributes.Get(unix.RTA_OIF), attributes)
	}
	for _, hop := range hops.All() { // struct rtnexthop begins like an attribute, and goes on with the link
		add(hop[:4], hop[4:])
	}
	return all
}

// landmarks are the decisive routes of the host.
type landmarks struct {
	pools    []netip.Prefix
	widest   map[nextHop][]rank
	networks map[uint32][]netip.Prefix // by link; merged

	// The kernel does not report the loss of a route that another replaces, or that goes with its link or its source.
	destinations map[netip.Prefix]bool // with the sources
	links        map[uint32]bool
}

// watchedPools returns the prefixes of RoutePools and EnsurePoolRule, sorted.
func (h *Host) watchedPools() (pools []netip.Prefix) {
	for pool := range h.pools.Range {
		pools = append(pools, pool.(netip.Prefix))
	}
	slices.SortFunc(pools, netip.Prefix.Compare)
	return pools
}

func (h *Host) readLandmarks() landmarks {
	l := landmarks{
		pools: h.watchedPools(), widest: map[nextHop][]rank{}, networks: map[uint32][]netip.Prefix{},
		destinations: map[netip.Prefix]bool{}, links: map[uint32]bool{uint32(h.linkLocalIndex()): true},
	}
	req := nl.NewNetlinkRequest(unix.RTM_GETROUTE, unix.NLM_F_DUMP)
	req.AddData(&nl.RtMsg{})
	var route []change
	err := nlio.Route.EachReply(req, func(data []byte) {
		route = appendRoute(route[:0], data)
		for _, c := range route {
			switch {
			case c.weight == byRank:
				l.widest[c.nextHop] = append(l.widest[c.nextHop], c.rank)
			case c.weight == always || slices.ContainsFunc(l.pools, c.to.Overlaps):
				l.destinations[c.to] = true
			default:
				continue
			}
			l.links[c.link] = true
			if c.source.IsValid() {
				l.destinations[Single(c.source)] = true
			}
		}
	})
	if err != nil {
		return landmarks{}
	}
	for n, all := range l.widest {
		slices.SortFunc(all, rank.compare)
		l.widest[n] = slices.Clone(all[:min(len(all), n.decisive())])
		for _, r := range l.widest[n] {
			l.destinations[r.to] = true
			if n.isNetwork {
				l.networks[n.link] = append(l.networks[n.link], r.to)
			}
		}
	}
	for link, all := range l.networks {
		l.networks[link] = ipnet.Merge(all)
	}
	return l
}

// matters returns false for a change that has no effect on mknet. Without landmarks, each change matters.
func (l landmarks) matters(c change) bool {
	switch {
	case l.links == nil || c.weight == always || l.destinations[c.to] || slices.ContainsFunc(l.pools, c.to.Overlaps):
		return true
	case c.weight == byLink:
		return l.links[c.link]
	case c.weight == onlyPools:
		return false
	}
	widest := l.widest[c.nextHop]
	if c.to.Bits() <= 1 || len(widest) < c.decisive() || c.compare(widest[len(widest)-1]) < 0 {
		return true
	}
	// A network lists the routers of the routes that overlap it. A wider route has put this router there already.
	if !c.router.IsValid() || widest[0].to.Overlaps(c.to) {
		return false
	}
	_, overlaps := slices.BinarySearchFunc(l.networks[c.link], c.to, func(network, to netip.Prefix) int {
		if network.Overlaps(to) {
			return 0
		}
		return network.Compare(to)
	})
	return overlaps
}
