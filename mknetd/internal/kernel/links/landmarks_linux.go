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
// routes from the others.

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

// change is a change of the host, or a route in a dump. The zero value always matters.
type change struct {
	ignorable bool // false for routes of mknet and of the kernel, which have only a rank
	nextHop
	rank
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
	isOurs := head.Protocol == Protocol || head.Protocol == ClusterProtocol
	if isOurs || head.Protocol == unix.RTPROT_KERNEL || head.Table == unix.RT_TABLE_LOCAL {
		return append(all, change{rank: rank{to: to}})
	}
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
		all = append(all, change{true, n, r})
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
	widest       map[nextHop][]rank
	destinations map[netip.Prefix]bool     // the kernel does not report the loss of a route that another replaces
	networks     map[uint32][]netip.Prefix // by link; merged
}

func readLandmarks() landmarks {
	l := landmarks{map[nextHop][]rank{}, map[netip.Prefix]bool{}, map[uint32][]netip.Prefix{}}
	req := nl.NewNetlinkRequest(unix.RTM_GETROUTE, unix.NLM_F_DUMP)
	req.AddData(&nl.RtMsg{})
	var route []change
	// With fewer landmarks, more changes count. So an error does no harm.
	_ = nlio.Route.EachReply(req, func(data []byte) {
		route = appendRoute(route[:0], data)
		for _, c := range route {
			if c.ignorable {
				l.widest[c.nextHop] = append(l.widest[c.nextHop], c.rank)
			} else {
				l.destinations[c.to] = true
			}
		}
	})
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

// matters returns false for a route whose arrival or loss changes nothing for mknet.
func (l landmarks) matters(c change, pools []netip.Prefix) bool {
	if !c.ignorable || c.to.Bits() <= 1 || l.destinations[c.to] || slices.ContainsFunc(pools, c.to.Overlaps) {
		return true
	}
	widest := l.widest[c.nextHop]
	if len(widest) < c.decisive() || c.compare(widest[len(widest)-1]) < 0 {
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
