// Package ipnet converts between netip.Prefix and the net.IPNet of the netlink and CNI libraries.
// Both directions keep the host bits, because a prefix can be the address of an interface.
package ipnet

import (
	"net"
	"net/netip"
)

// From converts a valid prefix.
func From(p netip.Prefix) *net.IPNet {
	return &net.IPNet{
		IP:   p.Addr().AsSlice(),
		Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen()),
	}
}

// Prefix converts a network; nil gives the zero prefix.
func Prefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	addr, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits)
}
