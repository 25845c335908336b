package config

import (
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/nat64"
)

// metadata6 are the IPv6 addresses of the clouds' metadata services.
var metadata6 = []netip.Addr{
	netip.MustParseAddr("fd00:ec2::254"),      // AWS
	netip.MustParseAddr("fd00:ec2::23"),       // pods of AWS
	netip.MustParseAddr("fd20:ce::254"),       // Google
	netip.MustParseAddr("fd00:c1::a9fe:a9fe"), // Oracle
}

// translators returns the NAT64 prefixes in which metadata addresses are closed. Unless the
// configuration knows better, these include the most usual local one.
func (c Config) translators() []netip.Prefix {
	all := []netip.Prefix{nat64.WellKnown}
	if usual := netip.PrefixFrom(nat64.Local.Addr(), nat64.WellKnown.Bits()); !slices.ContainsFunc(c.NAT64Prefixes, usual.Overlaps) {
		all = append(all, usual)
	}
	return append(all, c.NAT64Prefixes...)
}

// Metadata returns all addresses by which an endpoint could reach a metadata service. A list
// that names only IPv4 addresses also closes the known IPv6 ones.
func (c Config) Metadata() []netip.Addr {
	all := slices.Clone(c.MetadataAddresses)
	if len(all) > 0 && !slices.ContainsFunc(all, netip.Addr.Is6) {
		all = append(all, metadata6...)
	}
	for _, prefix := range c.translators() {
		for _, a := range c.MetadataAddresses {
			if a.Is4() && !slices.Contains(all, nat64.Embed(prefix, a)) {
				all = append(all, nat64.Embed(prefix, a))
			}
		}
	}
	return all
}
