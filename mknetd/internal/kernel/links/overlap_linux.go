package links

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/ipnet"
	"mknet/internal/nldump"
	"mknet/internal/traits"
	"mknet/spec/endpoint"
)

// Range is an address range for endpoints.
type Range struct {
	Name    string // "child pool"
	Prefix  netip.Prefix
	Gateway netip.Addr // only of a pool of pods

	// SkipsSlots lets a child pool work without each /30 of which the host uses an address.
	SkipsSlots bool
}

// skips returns true if the pool works without this part: ADD passes over its addresses.
func (r Range) skips(part netip.Prefix) bool {
	keepsGateway := r.Gateway.IsValid() && !part.Contains(r.Gateway)
	return part.Bits() > r.Prefix.Bits() && (r.SkipsSlots || keepsGateway)
}

// Ranges returns all address ranges of mknetd.
func Ranges(children endpoint.Pools, pods []endpoint.Pool) []Range {
	all := []Range{{Name: "child pool", Prefix: children.Child}, {Name: "transit pool", Prefix: children.Transit}, {Name: "child pool", Prefix: children.Child6}}
	for _, p := range pods {
		all = append(all,
			Range{Name: "pool " + p.Name, Prefix: p.Prefix, Gateway: p.Gateway},
			Range{Name: "pool " + p.Name, Prefix: p.Prefix6, Gateway: p.Gateway6()})
	}
	return slices.DeleteFunc(all, func(r Range) bool { return r.Prefix == netip.Prefix{} })
}

// Overlap is an address or a route of another program in one of our ranges.
type Overlap struct {
	Range
	With string       // as `ip` shows it
	Free netip.Prefix // an unused range of the same size

	// ByDefaults is true if a bridge of Docker is in the default child pool.
	ByDefaults bool
}

// isDockerBridge knows the name that dockerd gives: 12 digits of the network's ID.
func isDockerBridge(l netlink.Link) bool {
	id, found := strings.CutPrefix(l.Attrs().Name, "br-")
	return l.Type() == "bridge" && found && len(id) == 12
}

func (o Overlap) String() string {
	return fmt.Sprintf("%s %s overlaps %s (%s is free)", o.Name, o.Prefix, o.With, o.Free)
}

// Overlaps lists the overlaps that make a range unusable. A route wider than the range does not count, because the
// endpoints' own routes are more specific. Overlaps reads all tables. So call it at the
// start and after Watch reports a change; for each ADD call Conflict.
func (h *Host) Overlaps(ranges []Range) ([]Overlap, error) {
	s := nsHandle{route: h.route}
	family := netlink.FAMILY_V4
	if slices.ContainsFunc(ranges, func(r Range) bool { return r.Prefix.Addr().Is6() }) {
		family = netlink.FAMILY_ALL
	}
	addrs, err := nldump.Retry(func() ([]netlink.Addr, error) { return h.route.AddrList(nil, family) })
	// On a full and busy node, ADDs interrupt every try. Conflict finds an address that the list misses.
	if unless(netlink.ErrDumpInterrupted, err) != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	// The kernel's own routes come from addresses.
	routes, err := s.routesOf(family, unix.RT_TABLE_UNSPEC, func(r netlink.Route) bool { return r.Protocol != unix.RTPROT_KERNEL })
	if err != nil {
		return nil, err
	}
	links, err := h.foreignLinks() // last, so that links of a running ADD or DEL are recognised as ours
	if err != nil {
		return nil, err
	}
	foreign := func(index int) bool {
		if links[index] == nil {
			return false
		}
		_, ours := markOf(links[index])
		return !ours
	}
	var found []Overlap
	var taken []netip.Prefix
	for _, r := range ranges {
		taken = append(taken, r.Prefix)
	}
	note := func(p, network netip.Prefix, what string, link netlink.Link) {
		taken = append(taken, p)
		for _, r := range ranges {
			// Endpoints never get the first address of a range, so the node may have
			// it.
			if p.IsValid() && p != Single(r.Prefix.Addr()) && p.Bits() >= r.Prefix.Bits() && p.Overlaps(r.Prefix) && !r.skips(network) {
				byDefaults := r.Prefix == endpoint.DefaultPools.Child && link != nil && isDockerBridge(link)
				found = append(found, Overlap{Range: r, With: what, ByDefaults: byDefaults})
			}
		}
	}
	for _, a := range addrs {
		if foreign(a.LinkIndex) {
			what := fmt.Sprintf("address %s of %s", a.IPNet, s.linkName(a.LinkIndex))
			network := ipnet.Prefix(a.IPNet)
			note(network, network, what, links[a.LinkIndex])
			// The address may be in the range although its network is wider.
			note(Single(addrOf(a.IP)), network, what, links[a.LinkIndex])
		}
	}
	for _, r := range routes {
		to := ipnet.Prefix(r.Dst)
		// BGP daemons and DHCPv6 clients add such a route for a prefix that is routed to the host.
		if discards(r) && slices.ContainsFunc(ranges, func(our Range) bool { return our.Prefix == to }) {
			continue
		}
		if discards(r) { // Conflict cannot see it, so no pool can skip its addresses
			note(to, netip.Prefix{}, "route "+s.describe(r), nil)
		} else if r.LinkIndex == 0 || foreign(r.LinkIndex) { // a route with several hops has no link
			note(to, to, "route "+s.describe(r), nil)
		}
	}
	for i, o := range found {
		found[i].Free = free(o.Prefix, taken)
	}
	slices.SortFunc(found, func(a, b Overlap) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(found), nil
}

func discards(r netlink.Route) bool {
	return r.Type == unix.RTN_BLACKHOLE || r.Type == unix.RTN_UNREACHABLE || r.Type == unix.RTN_PROHIBIT
}

// free returns a private prefix of the same family and length that overlaps no taken one. Wider
// taken prefixes do not count.
func free(like netip.Prefix, taken []netip.Prefix) netip.Prefix {
	bits, first := like.Bits(), uint64(0x0a40)<<48 // 10.64.0.0
	if like.Addr().Is6() {
		first = 0xfd6d6b << 40
	}
	for at := first; ; at += 1 << (64 - min(bits, 64)) {
		addr, _ := netip.AddrFromSlice(append(binary.BigEndian.AppendUint64(nil, at), make([]byte, 8)...)[:like.Addr().BitLen()/8])
		p := netip.PrefixFrom(addr, bits)
		if !slices.ContainsFunc(taken, func(t netip.Prefix) bool { return t.IsValid() && t.Bits() >= bits && t.Overlaps(p) }) {
			return p
		}
	}
}

// Conflict returns an error if a foreign route leads to an address of the endpoint. A
// route wider than the address's range does not count. It is fast enough for each ADD;
// call it before you make the endpoint's objects.
func (h *Host) Conflict(ep endpoint.Endpoint, ranges []Range) error {
	ranges = append(slices.Clone(ranges), Range{Prefix: ep.Subnet}, Range{Prefix: ep.IPv6.Subnet}) // the subnets of an IPAM plugin
	s := h.brief()
	for _, addr := range claimedAddresses(ep, ranges) {
		if !addr.IsValid() { // pods have no transit address
			continue
		}
		r, err := s.lookup(addr)
		if err != nil {
			return err
		}
		from := slices.IndexFunc(ranges, func(r Range) bool { return r.Prefix.Contains(addr) })
		if r == nil || ipnet.Prefix(r.Dst).Bits() < ranges[from].Prefix.Bits() {
			continue
		}
		if l, err := h.route.LinkByIndex(r.LinkIndex); err == nil {
			if g, ours := markOf(l); ours && g == ep.Generation {
				continue
			}
			// Each engine knows only its own networks. Our unreachable rule would cut the host off that bridge.
			if traits.Of(ep).OwnsSubnet && l.Type() == "bridge" {
				return fmt.Errorf("address %s: the bridge %s has the subnet %s, so one of the two networks needs another: %w",
					addr, l.Attrs().Name, ipnet.Prefix(r.Dst), ErrForeign)
			}
		}
		// An IPAM plugin may share its subnet with the LAN, or with the bridge of an earlier plugin.
		if ep.IPAM != "" && r.Type == unix.RTN_UNICAST && !ipnet.Prefix(r.Dst).IsSingleIP() {
			if err := h.hidesRouter(ep.IP(endpoint.FamilyOf(addr))); err != nil {
				return err
			}
			continue
		}
		return fmt.Errorf("address %s: already reached by route %s: %w", addr, s.describe(*r), ErrForeign)
	}
	return nil
}

// claimedAddresses returns the addresses that no foreign route may lead to. In a range that skips slots, that is
// the whole /30, because Overlaps does not report a route to its gateway.
func claimedAddresses(ep endpoint.Endpoint, ranges []Range) []netip.Addr {
	all := append(ep.Addresses(), ep.TransitPeer)
	i := slices.IndexFunc(ranges, func(r Range) bool { return r.SkipsSlots && r.Prefix.Contains(ep.Address) })
	if i < 0 {
		return all
	}
	for _, addr := range endpoint.SlotAddresses(ep.Address) {
		if addr != ep.Address && addr != ranges[i].Prefix.Addr() { // the host may have the first address
			all = append(all, addr)
		}
	}
	return all
}

// hidesRouter returns an error if the pod or its gateway would take the address of a router of the host.
func (h *Host) hidesRouter(ip endpoint.IP) error {
	hops, err := h.hops()
	for _, way := range hops {
		if way.router == ip.Address || way.router == ip.Gateway && ip.Gateway.IsGlobalUnicast() {
			return fmt.Errorf("address %s with gateway %s: %s is the host's router to %s: %w", ip.Address, ip.Gateway, way.router, way.to, ErrForeign)
		}
	}
	return err
}

func (s nsHandle) linkName(index int) string {
	if l, err := s.route.LinkByIndex(index); err == nil {
		return l.Attrs().Name
	}
	return fmt.Sprintf("#%d", index)
}
