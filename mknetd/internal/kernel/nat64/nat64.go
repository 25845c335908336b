// Package nat64 converts between IPv4 addresses and the IPv6 addresses by which a translator
// offers them (RFC 6052, section 2.2).
package nat64

import (
	"net"
	"net/netip"
	"slices"
)

var (
	// WellKnown is the prefix that needs no configuration.
	WellKnown = netip.MustParsePrefix("64:ff9b::/96")
	// Local is the range from which sites choose prefixes of any length (RFC 8215).
	Local = netip.MustParsePrefix("64:ff9b:1::/48")
)

// reserved is the byte that never holds a part of the IPv4 address.
const reserved = 8

// IsPrefix reports whether a translator can have this prefix. The other functions take only those.
func IsPrefix(p netip.Prefix) bool {
	return p.Addr().Is6() && slices.Contains([]int{32, 40, 48, 56, 64, 96}, p.Bits())
}

// places returns the indexes of the bytes that hold the IPv4 address.
func places(p netip.Prefix) (at [4]int) {
	next := p.Bits() / 8
	for i := range at {
		if next == reserved {
			next++
		}
		at[i] = next
		next++
	}
	return at
}

// Embed returns the address that DNS64 gives for an IPv4 address.
func Embed(p netip.Prefix, ipv4 netip.Addr) netip.Addr {
	b := p.Addr().As16()
	for i, at := range places(p) {
		b[at] = ipv4.As4()[i]
	}
	return netip.AddrFrom16(b)
}

// Prefixes are the prefixes of a site besides WellKnown. They do not overlap.
type Prefixes []netip.Prefix

func (list Prefixes) find(a netip.Addr) (netip.Prefix, bool) {
	for _, p := range list {
		if p.Contains(a) {
			return p, true
		}
	}
	return WellKnown, WellKnown.Contains(a)
}

// Translate returns the IPv4 address that a leads to. It returns other addresses unchanged.
func (list Prefixes) Translate(a netip.Addr) netip.Addr {
	p, ok := list.find(a)
	if !ok {
		return a
	}
	var b [4]byte
	for i, at := range places(p) {
		b[i] = a.As16()[at]
	}
	return netip.AddrFrom4(b)
}

// Mask returns the bits that decide where a result of Embed leads. It is nil if all do, and for
// other addresses. A translator may ignore the reserved byte and the suffix, so a rule that
// closes a must ignore them too.
func (list Prefixes) Mask(a netip.Addr) net.IPMask {
	p, ok := list.find(a)
	if !ok || p.Bits() == WellKnown.Bits() || a != Embed(p, list.Translate(a)) {
		return nil
	}
	mask := net.CIDRMask(p.Bits(), a.BitLen())
	for _, at := range places(p) {
		mask[at] = 0xff
	}
	return mask
}
