package endpoint

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
)

// Family is a version of IP.
type Family uint8

// The families.
const (
	IPv4 Family = 4
	IPv6 Family = 6
)

// FamilyOf returns the family of an address. The zero address counts as IPv4.
func FamilyOf(a netip.Addr) Family {
	if a.Is6() {
		return IPv6
	}
	return IPv4
}

func (f Family) String() string { return "IPv" + strconv.Itoa(int(f)) }

// Anywhere is the prefix that contains all addresses of the family.
func (f Family) Anywhere() netip.Prefix {
	if f == IPv6 {
		return netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	return netip.PrefixFrom(netip.IPv4Unspecified(), 0)
}

// MinMTU6 is the smallest MTU of a link with IPv6, in bytes (RFC 8200).
const MinMTU6 = 1280

// ChildGateway6 is the IPv6 gateway of every child.
var ChildGateway6 = netip.MustParseAddr("fe80::1")

// IP is an endpoint's address in one family, with its routes. The fields mean the same as in
// Endpoint. In IPv6 a child has only its one address, and Subnet is the pool of all children.
type IP struct {
	Address     netip.Addr     `json:"address"`
	Subnet      netip.Prefix   `json:"subnet"`
	Gateway     netip.Addr     `json:"gateway"`
	Routes      []netip.Prefix `json:"routes,omitempty"`
	TunedRoutes []Route        `json:"tunedRoutes,omitempty"`
	MainDefault bool           `json:"mainDefault,omitempty"`
}

// IsZero reports whether there is no address.
func (ip IP) IsZero() bool { return !ip.Address.IsValid() }

// Family returns the family of the address.
func (ip IP) Family() Family { return FamilyOf(ip.Address) }

// IP returns the endpoint's address and routes in a family. It is zero if there is no address.
func (e Endpoint) IP(f Family) IP {
	if f == IPv6 {
		return e.IPv6
	}
	return IP{Address: e.Address, Subnet: e.Subnet, Gateway: e.Gateway, Routes: e.Routes, TunedRoutes: e.TunedRoutes, MainDefault: e.MainDefault}
}

// Prefix returns the workload's address in a family with the prefix length that it sees.
func (e Endpoint) Prefix(f Family) netip.Prefix {
	ip := e.IP(f)
	if f == IPv6 && !e.Mode.IsPod() {
		return netip.PrefixFrom(ip.Address, 128)
	}
	return netip.PrefixFrom(ip.Address, ip.Subnet.Bits())
}

// DualStack reports whether the endpoint has an IPv6 address. Every endpoint has an IPv4 address.
func (e Endpoint) DualStack() bool { return !e.IPv6.IsZero() }

// featureIPv6 is in Needs, because a mknetd that ignored IPv6 would not guard that address.
const featureIPv6 = "ipv6"

// SetIPv6 makes the endpoint dual stack, and sets Needs with it.
func (e *Endpoint) SetIPv6(ip IP) {
	e.IPv6 = ip
	if !slices.Contains(e.Needs, featureIPv6) {
		e.Needs = append(slices.Clone(e.Needs), featureIPv6)
	}
}

// HostAddress6 is the host's IPv6 address on the link of a dual-stack endpoint.
func (e Endpoint) HostAddress6() netip.Addr {
	if e.Mode.IsPod() {
		return e.IPv6.Gateway
	}
	return FirstAddress(e.IPv6.Subnet)
}

// IPs returns IP for each family that the endpoint has, IPv4 first.
func (e Endpoint) IPs() []IP {
	if e.DualStack() {
		return []IP{e.IP(IPv4), e.IPv6}
	}
	return []IP{e.IP(IPv4)}
}

// Addresses returns the workload's own addresses, IPv4 first.
func (e Endpoint) Addresses() []netip.Addr {
	if e.DualStack() {
		return []netip.Addr{e.Address, e.IPv6.Address}
	}
	return []netip.Addr{e.Address}
}

// Twin returns the address that has the same place in prefix6 as addr has in prefix. A pool's
// IPv6 addresses follow its IPv4 addresses like this, so they need no allocator of their own.
func Twin(addr netip.Addr, prefix, prefix6 netip.Prefix) netip.Addr {
	return offset(prefix6.Masked().Addr(), toUint(addr)-toUint(prefix.Masked().Addr()))
}

// reserved6 are prefixes without hosts: addresses that embed IPv4, and the discard prefix (RFC 6666).
var reserved6 = []netip.Prefix{netip.MustParsePrefix("::/8"), netip.MustParsePrefix("100::/64")}

// IsHost6 reports whether an endpoint can have this IPv6 address.
func IsHost6(a netip.Addr) bool {
	return a.Is6() && a.Zone() == "" && a.IsGlobalUnicast() && !slices.ContainsFunc(reserved6, func(p netip.Prefix) bool { return p.Contains(a) })
}

// ValidateAddress6 checks an endpoint's IPv6 address.
func ValidateAddress6(a netip.Addr) error {
	switch {
	case a.Zone() != "":
		return fmt.Errorf("%.64q: must not have a zone", a)
	case a.Is4In6():
		return fmt.Errorf("%s: is an IPv4 address, write it as %s", a, a.Unmap())
	case !IsHost6(a):
		return fmt.Errorf("%s: must be a global or unique local IPv6 address", a)
	}
	return nil
}

// ValidatePrefix6 checks the IPv6 prefix of the pool with the IPv4 prefix.
func ValidatePrefix6(prefix6, prefix netip.Prefix) error {
	switch longest := prefix.Bits() + 96; {
	case !IsHost6(prefix6.Addr()) || prefix6.Bits() < 8:
		return fmt.Errorf("%s: must be a global or unique local IPv6 prefix, such as fd6d:6b00:0:66::/64", prefix6)
	case prefix6 != prefix6.Masked():
		return fmt.Errorf("%s: has host bits set, did you mean %s", prefix6, prefix6.Masked())
	case prefix6.Bits() > longest:
		return fmt.Errorf("%s: has fewer addresses than %s: make it a /%d or wider", prefix6, prefix, longest)
	}
	return nil
}

// toUint returns the last 32 bits of an address.
func toUint(a netip.Addr) uint32 { b := a.As16(); return binary.BigEndian.Uint32(b[12:]) }

// offset adds n to the last 32 bits of an address.
func offset(a netip.Addr, n uint32) netip.Addr {
	b := a.As16()
	binary.BigEndian.PutUint32(b[12:], toUint(a)+n)
	if a.Is6() {
		return netip.AddrFrom16(b)
	}
	return netip.AddrFrom4([4]byte(b[12:]))
}
