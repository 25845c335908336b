package classifier

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"

	"mknet/spec/policy"
)

// AnnexEntryBytes is the length of struct annex_entry in datapath/bpf/policy_maps.h.
const AnnexEntryBytes = 24

// inAnnex stands in a table for the set of all IPv6 addresses, if they have more than one.
const inAnnex = ^uint32(0)

// intervals6 divide the IPv6 addresses. Their starts are places in bounds.
type intervals6 struct {
	intervals
	bounds []netip.Addr
}

func addresses6(rules policy.Rules) intervals6 {
	each := func(do func(rule int, r policy.AddressRange)) {
		for i, r := range rules.List {
			for _, p := range r.CIDRs6 {
				do(i, policy.RangeOf(p))
			}
			for _, between := range r.Ranges6 {
				do(i, between)
			}
		}
	}
	bounds := []netip.Addr{netip.IPv6Unspecified()}
	each(func(_ int, r policy.AddressRange) { bounds = append(bounds, r.First, r.Last.Next()) })
	bounds = slices.DeleteFunc(bounds, func(a netip.Addr) bool { return !a.IsValid() })
	slices.SortFunc(bounds, netip.Addr.Compare)
	bounds = slices.Compact(bounds)
	place := func(a netip.Addr) uint32 { // 0 behind the last address, so that a span ends at unused
		i, _ := slices.BinarySearchFunc(bounds, a, netip.Addr.Compare)
		return uint32(i)
	}
	var spans []span
	each(func(rule int, r policy.AddressRange) {
		spans = append(spans, span{rule, place(r.First), place(r.Last.Next()) - 1})
	})
	return intervals6{cut(spans, len(rules.List)), bounds}
}

// places returns how many entries the intervals take in the annex: a power of two, or none.
func (v intervals6) places() int {
	if len(v.starts) == 1 {
		return 0
	}
	return 1 << bits.Len(uint(len(v.starts)-1))
}

// forAll returns the table's field ipv6.
func (v intervals6) forAll(encode func(ruleSet) uint32) uint32 {
	if v.places() > 0 {
		return inAnnex
	}
	return encode(v.sets[0])
}

// appendAnnex appends the intervals, and then the addresses of domains.
func appendAnnex(table []byte, v intervals6, answers []netip.Addr, encode func(ruleSet) uint32) []byte {
	add := func(a netip.Addr, set uint32) {
		address := a.As16()
		table = binary.LittleEndian.AppendUint32(append(table, address[:]...), set)
		table = binary.LittleEndian.AppendUint32(table, uint32(v.places()))
	}
	for i := range v.places() {
		i = min(i, len(v.starts)-1)
		add(v.bounds[v.starts[i]], encode(v.sets[i]))
	}
	for _, a := range answers {
		add(a, 0)
	}
	return table
}
