package links

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
)

// Range is an address range for endpoints.
type Range struct {
	Name    string // "child pool"
	Prefix  netip.Prefix
	Gateway netip.Addr // only of a pool of pods

	// SkipsSlots lets a child pool work beside a whole network of the host. Each pool works beside single addresses.
	SkipsSlots bool
}

// skips returns true if the pool works without this part: ADD passes over its addresses.
func (r Range) skips(part netip.Prefix) bool {
	switch {
	case part.Bits() <= r.Prefix.Bits():
		return false
	case r.Gateway.IsValid():
		return !part.Contains(r.Gateway)
	case r.Prefix.Addr().Is6() && part.Contains(endpoint.FirstAddress(r.Prefix)): // the host's, on each child's link
		return false
	}
	fitsOneSlot := part.Addr().BitLen()-part.Bits() <= 32-endpoint.SlotBits
	return r.SkipsSlots || fitsOneSlot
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
	touches := func(p netip.Prefix) bool {
		return slices.ContainsFunc(ranges, func(r Range) bool { return r.Prefix.Overlaps(p) })
	}
	routes, err := s.routesOf(family, unix.RT_TABLE_UNSPEC, func(r netlink.Route) bool {
		return r.Protocol != unix.RTPROT_KERNEL && touches(ipnet.Prefix(r.Dst)) // the kernel's own come from addresses
	})
	if err != nil {
		return nil, err
	}
	var taken, skipped []netip.Prefix
	var used []int
	for _, a := range addrs {
		taken = append(taken, ipnet.Prefix(a.IPNet), Single(addrOf(a.IP)))
		if touches(ipnet.Prefix(a.IPNet)) {
			used = append(used, a.LinkIndex)
		}
	}
	for _, r := range routes {
		used = append(used, r.LinkIndex)
	}
	links, err := h.foreignLinks(used...) // last, so that links of a running ADD or DEL are recognised as ours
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
	for _, r := range ranges {
		taken = append(taken, r.Prefix)
	}
	note := func(p, network netip.Prefix, what string, link netlink.Link) {
		for _, r := range ranges {
			if r.Prefix.Overlaps(network) && r.skips(network) {
				skipped = append(skipped, network.Masked())
			}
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
			what := fmt.Sprintf("address %s of %s", a.IPNet, links[a.LinkIndex].Attrs().Name)
			network := ipnet.Prefix(a.IPNet)
			note(network, network, what, links[a.LinkIndex])
			// The address may be in the range although its network is wider.
			note(Single(addrOf(a.IP)), network, what, links[a.LinkIndex])
		}
	}
	var discarded []netlink.Route
	for _, r := range routes {
		to := ipnet.Prefix(r.Dst)
		// BGP daemons and DHCPv6 clients add such a route for a prefix that is routed to the host.
		if discards(r) && slices.ContainsFunc(ranges, func(our Range) bool { return our.Prefix == to }) {
			continue
		}
		skipsIt := func(our Range) bool { return our.Prefix.Overlaps(to) && our.skips(to) }
		if discards(r) && slices.ContainsFunc(ranges, skipsIt) {
			discarded = append(discarded, r)
		}
		if discards(r) || r.LinkIndex == 0 || foreign(r.LinkIndex) { // a route with several hops has no link
			note(to, to, "route "+s.describe(r), nil)
		}
	}
	h.discarded.Store(&discarded)
	h.skipped.Store(&skipped)
	if len(found) > 0 {
		routed, _ := h.Destinations() // without them, only the advice is worse
		taken = append(taken, routed...)
	}
	advice := map[netip.Prefix]netip.Prefix{}
	for i, o := range found {
		if !advice[o.Prefix].IsValid() {
			advice[o.Prefix] = free(o.Prefix, taken)
		}
		found[i].Free = advice[o.Prefix]
	}
	slices.SortFunc(found, func(a, b Overlap) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(found), nil
}

// Skipped returns the parts of the ranges that belonged to other programs at the last call of Overlaps. An ADD passes
// over them.
func (h *Host) Skipped() []netip.Prefix {
	if all := h.skipped.Load(); all != nil {
		return *all
	}
	return nil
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
	used := map[netip.Prefix]bool{}
	for _, t := range taken {
		if t.Bits() >= bits {
			used[netip.PrefixFrom(t.Addr(), bits).Masked()] = true
		}
	}
	for at := first; ; at += 1 << (64 - min(bits, 64)) {
		addr, _ := netip.AddrFromSlice(append(binary.BigEndian.AppendUint64(nil, at), make([]byte, 8)...)[:like.Addr().BitLen()/8])
		if p := netip.PrefixFrom(addr, bits); !used[p] {
			return p
		}
	}
}

func (s nsHandle) linkName(index int) string {
	if l, err := s.route.LinkByIndex(index); err == nil {
		return l.Attrs().Name
	}
	return fmt.Sprintf("#%d", index)
}
