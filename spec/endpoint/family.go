package endpoint

import (
	"encoding/binary"
	"net/netip"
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

// DualStack reports whether the endpoint has an IPv6 address. Every endpoint has an IPv4 address.
func (e Endpoint) DualStack() bool { return !e.IPv6.IsZero() }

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
