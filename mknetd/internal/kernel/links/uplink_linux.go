package links

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
)

// Uplink returns the interface with the given name. If name is empty, it returns the
// one with the best IPv4 default route and, as Others, all that lead to other machines.
// It reads the whole main table, which has a route for each endpoint. So call it only at
// the start and after Watch reports a change.
func (h *Host) Uplink(name string) (Uplink, error) { return h.UplinkIn(endpoint.IPv4, name) }

// UplinkIn is like Uplink, for either family. Sole is false in IPv6, where the best source
// address depends on the destination.
func (h *Host) UplinkIn(f endpoint.Family, name string) (Uplink, error) {
	family := familyNumber(f.Anywhere().Addr())
	var ways []netlink.Link
	var src netip.Addr
	if name != "" {
		h.named.Store(name, true)
		l, err := nsHandle{route: h.route}.link(name)
		if err != nil {
			return Uplink{}, fmt.Errorf("egress: %w", err)
		}
		if l == nil {
			return Uplink{}, fmt.Errorf("%w: the interface %s of the key egress does not exist", ErrNoUplink, name)
		}
		if _, ours := markOf(l); ours {
			return Uplink{}, fmt.Errorf("%w: the interface %s of the key egress is the link of an endpoint", ErrNoUplink, name)
		}
		ways = []netlink.Link{l}
	} else {
		var err error
		ways, src, err = h.outward(family, unix.RT_TABLE_MAIN)
		if err != nil {
			return Uplink{}, fmt.Errorf("egress: %w", err)
		}
		if len(ways) == 0 {
			return Uplink{}, fmt.Errorf("%w: set an interface up that leads there, or name one with the key egress", ErrNoUplink)
		}
	}
	a := ways[0].Attrs()
	if !src.IsValid() && f == endpoint.IPv4 {
		first, err := nsHandle{route: h.route}.deviceAddress(a.Name, netip.IPv4Unspecified())
		if err != nil {
			return Uplink{}, fmt.Errorf("egress: %w", err)
		}
		src = first.Addr()
	}
	addrs, err := nldump.Retry(func() ([]netlink.Addr, error) { return h.route.AddrList(ways[0], family) })
	if err != nil {
		return Uplink{}, fmt.Errorf("egress: list its addresses: %w", err)
	}
	for _, have := range addrs { // in IPv6 the flag "secondary" means a temporary address
		if f == endpoint.IPv6 && !src.IsValid() && have.Scope == unix.RT_SCOPE_UNIVERSE && have.Flags&unix.IFA_F_SECONDARY == 0 {
			src = addrOf(have.IP)
		}
	}
	addrs = slices.DeleteFunc(addrs, func(a netlink.Addr) bool { return a.Flags&unix.IFA_F_SECONDARY != 0 })
	uplink := Uplink{
		Name:     a.Name,
		Index:    a.Index,
		Addr:     src,
		Sole:     f == endpoint.IPv4 && len(addrs) == 1 && addrOf(addrs[0].IP) == src,
		MTUBytes: a.MTU,
	}
	for _, l := range ways[1:] {
		uplink.Others = append(uplink.Others, l.Attrs().Name)
	}
	return uplink, nil
}

// outward returns the links that lead to other machines, and the source address of the
// best route, if it has one. First come the links of default routes and of routes by a
// gateway, the widest route first. Then come network cards and tunnels without such a
// route. If the host has none of these, the default routes of other tables count.
func (h *Host) outward(family, table int) (ways []netlink.Link, src netip.Addr, err error) {
	type exit struct {
		rank
		place int // in the kernel's list
		src   netip.Addr
	}
	best := map[int]exit{} // by link
	seen := 0
	err = fib.Each(family, netlink.Route{Table: table, Type: unix.RTN_UNICAST}, func(r netlink.Route) {
		at := rank{ipnet.Prefix(r.Dst), uint32(r.Priority)}
		byGateway := table == unix.RT_TABLE_MAIN && (r.Gw != nil || len(r.MultiPath) > 0)
		if r.Protocol == Protocol || r.Protocol == ClusterProtocol || at.to.Bits() > 0 && !byGateway {
			return
		}
		for _, hop := range append(r.MultiPath, &netlink.NexthopInfo{LinkIndex: r.LinkIndex}) {
			if known, found := best[hop.LinkIndex]; !found || at.compare(known.rank) < 0 {
				seen++
				best[hop.LinkIndex] = exit{at, seen, addrOf(r.Src)}
			}
		}
	})
	if err != nil {
		return nil, src, err
	}
	routed := slices.SortedFunc(maps.Keys(best), func(a, b int) int {
		return cmp.Or(best[a].compare(best[b].rank), best[a].place-best[b].place)
	})
	links, err := h.foreignLinks(routed...)
	if err != nil {
		return nil, src, err
	}
	add := func(index int) {
		l := links[index]
		if l == nil || l.Attrs().RawFlags&unix.IFF_UP == 0 || slices.Contains(ways, l) {
			return
		}
		if _, ours := markOf(l); !ours {
			ways = append(ways, l)
		}
	}
	for _, index := range routed {
		add(index)
	}
	if len(ways) > 0 {
		src = best[ways[0].Attrs().Index].src
	}
	var indexes []int
	for index, l := range links {
		if leadsOut(l) && l.Attrs().Name != ClusterWireGuard {
			indexes = append(indexes, index, l.Attrs().MasterIndex) // a bridge leads where its ports do
		}
	}
	slices.Sort(indexes)
	for _, index := range indexes {
		add(index)
	}
	if len(ways) == 0 && table == unix.RT_TABLE_MAIN {
		return h.outward(family, unix.RT_TABLE_UNSPEC)
	}
	return ways, src, nil
}

// ClusterWireGuard is the device that encrypts the tunnel between nodes, see package tunnel.
// It is never an uplink.
const ClusterWireGuard = "mknet-wg"

// leadsOut returns false for links that lead only to containers and virtual machines of
// this host.
func leadsOut(l netlink.Link) bool {
	switch l.Type() {
	case "bridge", "veth", "vxlan", "dummy", "ifb":
		return false
	case "tuntap":
		return l.Attrs().Flags&net.FlagPointToPoint != 0 // a VPN, not the TAP of a virtual machine
	}
	return l.Attrs().Flags&net.FlagLoopback == 0
}
