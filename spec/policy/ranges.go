package policy

import (
	"net/netip"
	"slices"
)

// AddressRange is a range of addresses of one family, First and Last included.
type AddressRange struct{ First, Last netip.Addr }

// RangeOf returns the addresses of a prefix.
func RangeOf(p netip.Prefix) AddressRange {
	bytes := p.Addr().As16()
	own := bytes[16-p.Addr().BitLen()/8:]
	for i := range own {
		own[i] |= 0xff >> max(0, p.Bits()-8*i)
	}
	last, _ := netip.AddrFromSlice(own)
	return AddressRange{p.Masked().Addr(), last}
}

// Contains reports whether the address is in the range.
func (r AddressRange) Contains(a netip.Addr) bool { return !a.Less(r.First) && !r.Last.Less(a) }

// Without returns the parts of the range outside all holes, in order. Each hole adds at
// most one part; as prefixes it would add up to 32.
func (r AddressRange) Without(holes []netip.Prefix) (parts []AddressRange) {
	for _, p := range slices.SortedFunc(slices.Values(holes), netip.Prefix.Compare) {
		hole := RangeOf(p)
		if hole.Last.Less(r.First) || r.Last.Less(hole.First) {
			continue
		}
		if r.First.Less(hole.First) {
			parts = append(parts, AddressRange{r.First, hole.First.Prev()})
		}
		if !hole.Last.Less(r.Last) {
			return parts
		}
		r.First = hole.Last.Next()
	}
	return append(parts, r)
}
