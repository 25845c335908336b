package cluster

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
)

// routeDirectly makes routes to peers on the same network. The network's routers must
// know the others. A peer without a route is left out: doctor names it, and a new route
// of the host wakes keep.
func routeDirectly(others []machine) error {
	var peers []peer
	for _, m := range others {
		if peers = append(peers, m.peer); m.IPv6.Addr.IsValid() && m.IPv6.Range.IsValid() {
			peers = append(peers, m.IPv6)
		}
	}
	routes := map[netip.Prefix]netlink.Route{}
	for _, p := range peers {
		way, err := netlink.RouteGet(p.Addr.AsSlice())
		if err != nil && !noRoute(err) {
			return fmt.Errorf("node %s: %w", p.Addr, err)
		}
		if len(way) > 0 && way[0].Gw == nil && way[0].Type == unix.RTN_UNICAST {
			routes[p.Range] = netlink.Route{LinkIndex: way[0].LinkIndex, Gw: p.Addr.AsSlice()}
		}
	}
	stale, missing, err := compareRoutes(routes)
	return errors.Join(err, setRoutes(missing), deleteRoutes(stale), removeDevice())
}

// noRoute recognises the kernel's errors for a missing route, and for routes of the types
// unreachable, prohibit and blackhole.
func noRoute(err error) bool {
	return errors.Is(err, unix.ENETUNREACH) || errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EINVAL)
}

// ownMetric tells the routes of routeOwnRanges from those of other programs.
const ownMetric = 110110

// routeOwnRanges refuses packets to unused addresses of the node's ranges, which would follow
// the default route. It also makes each range's first address local, so that it replies to
// Probe without a tunnel too. Packets to the fences are refused if they have no better route.
// It removes these routes of other ranges.
func routeOwnRanges(ranges []netip.Prefix, fences ...netip.Prefix) error {
	var stale []netlink.Route
	missing := map[netip.Prefix]netlink.Route{}
	for _, r := range slices.Concat(ranges, fences) {
		// With another protocol, an older mknetd would see an overlap and refuse to start.
		missing[r] = netlink.Route{Dst: ipNet(r), Type: unix.RTN_UNREACHABLE, Protocol: unix.RTPROT_KERNEL, Priority: ownMetric}
	}
	for _, own := range ranges {
		const loopback = 1
		missing[single(own.Addr())] = netlink.Route{
			Dst: ipNet(single(own.Addr())), Type: unix.RTN_LOCAL, Protocol: unix.RTPROT_KERNEL, Priority: ownMetric,
			Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST, LinkIndex: loopback,
		}
	}
	have, err := netns.Dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Protocol: unix.RTPROT_KERNEL}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	for _, r := range have {
		if r.Priority != ownMetric || r.Type == unix.RTN_UNICAST {
			continue
		}
		if _, wanted := missing[destination(r)]; wanted {
			delete(missing, destination(r))
		} else {
			stale = append(stale, r)
		}
	}
	return errors.Join(setRoutes(slices.Collect(maps.Values(missing))), deleteRoutes(stale))
}

// ClearRange removes routes and addresses from the time when the node had another range.
// If its new range was that of another node, they would keep the engine from starting.
func (n *Node) ClearRange() error {
	own := machine{peer: peer{Range: n.memory.Range}, IPv6: peer{Range: n.memory.Range6}}.ranges()
	all, _, err := compareRoutes(nil)
	inside := slices.DeleteFunc(all, func(r netlink.Route) bool { return !slices.ContainsFunc(own, destination(r).Overlaps) })
	err = errors.Join(err, deleteRoutes(inside))
	for _, name := range []string{Device, wireDevice} {
		if device, absent := netlink.LinkByName(name); absent == nil {
			err = errors.Join(err, removeOtherAddresses(device, own))
		}
	}
	return err
}

// Purge removes the routes to other nodes and the tunnel's devices.
func Purge() error {
	stale, _, err := compareRoutes(nil)
	return errors.Join(err, deleteRoutes(stale), routeOwnRanges(nil), removeDevice())
}

// underlay is this node's end of the network between the nodes.
type underlay struct {
	local    netip.Addr // invalid if a NAT has the node's address, as for public ones in clouds
	mtuBytes int
}

// findUnderlay looks at the interface with the node's address. Behind a NAT it takes the
// egress.
func findUnderlay(own netip.Addr) (underlay, error) {
	addrs, err := netns.Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return underlay{}, err
	}
	var local netip.Addr
	if i := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return a.IP.Equal(own.AsSlice()) }); i >= 0 {
		link, err := netlink.LinkByIndex(addrs[i].LinkIndex)
		if err != nil {
			return underlay{}, err
		}
		local = own
		// Hosts that speak BGP have their address on a link that carries no packets.
		if link.Attrs().Flags&net.FlagLoopback == 0 && link.Type() != "dummy" {
			return underlay{local, link.Attrs().MTU}, nil
		}
	}
	egress, err := links.New().Egress("")
	if err != nil {
		return underlay{}, fmt.Errorf("no NIC has the node's address %s: %w", own, err)
	}
	return underlay{local, egress.MTUBytes}, nil
}

func destination(r netlink.Route) netip.Prefix {
	ones, _ := r.Dst.Mask.Size()
	to, _ := netip.AddrFromSlice(r.Dst.IP)
	return netip.PrefixFrom(to.Unmap(), ones)
}

// compareRoutes returns our superfluous routes, and the missing or wrong ones.
func compareRoutes(want map[netip.Prefix]netlink.Route) (stale, missing []netlink.Route, err error) {
	have, err := netns.Dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Protocol: links.ClusterProtocol}, netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return nil, nil, fmt.Errorf("list routes to nodes: %w", err)
	}
	right := map[netip.Prefix]bool{}
	for _, r := range have {
		prefix := destination(r)
		w, wanted := want[prefix]
		if !wanted {
			stale = append(stale, r)
		}
		right[prefix] = wanted && r.LinkIndex == w.LinkIndex && r.Gw.Equal(w.Gw)
	}
	for prefix, r := range want {
		if !right[prefix] {
			r.Dst, r.Protocol = ipNet(prefix), links.ClusterProtocol
			missing = append(missing, r)
		}
	}
	return stale, missing, nil
}

// setRoutes tries all routes, so that one bad node does not cut off the others.
func setRoutes(routes []netlink.Route) (first error) {
	for _, r := range routes {
		if err := netlink.RouteReplace(&r); err != nil && first == nil {
			first = fmt.Errorf("route to %s: %w", r.Dst, err)
		}
	}
	return first
}

func deleteRoutes(routes []netlink.Route) error {
	for _, r := range routes {
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("delete the route to %s: %w", r.Dst, err)
		}
	}
	return nil
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
