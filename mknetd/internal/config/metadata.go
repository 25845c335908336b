package config

import (
	"net/netip"
	"slices"
)

// metadata6 are the IPv6 addresses of the clouds' metadata services.
var metadata6 = []netip.Addr{
	netip.MustParseAddr("fd00:ec2::254"),      // AWS
	netip.MustParseAddr("fd00:ec2::23"),       // pods of AWS
	netip.MustParseAddr("fd20:ce::254"),       // Google
	netip.MustParseAddr("fd00:c1::a9fe:a9fe"), // Oracle
}

// nat64 are the prefixes in which a translator offers IPv4 addresses (RFC 6052, RFC 8215).
var nat64 = []netip.Addr{netip.MustParseAddr("64:ff9b::"), netip.MustParseAddr("64:ff9b:1::")}

// Metadata returns all addresses by which an endpoint could reach a metadata service. A list
// that names only IPv4 addresses also closes the known IPv6 ones.
func (c Config) Metadata() []netip.Addr {
	all := slices.Clone(c.MetadataAddresses)
	if len(all) > 0 && !slices.ContainsFunc(all, netip.Addr.Is6) {
		all = append(all, metadata6...)
	}
	for _, prefix := range nat64 {
		for _, a := range c.MetadataAddresses {
			b := prefix.As16()
			copy(b[12:], a.AsSlice())
			if inside := netip.AddrFrom16(b); a.Is4() && !slices.Contains(all, inside) {
				all = append(all, inside)
			}
		}
	}
	return all
}
