package ipam

import (
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
)

// Preference changes the order in which an endpoint gets free addresses. It may name addresses of any pool.
type Preference struct {
	First []netip.Addr
	Last  map[netip.Addr]bool // only if no other is free; this overrides First
	Never []netip.Prefix      // in use by other programs
}

// excludes reports whether Never has one of the addresses.
func (p Preference) excludes(addrs ...netip.Addr) bool {
	return slices.ContainsFunc(p.Never, func(used netip.Prefix) bool { return slices.ContainsFunc(addrs, used.Contains) })
}

// preferred returns the first free address of prefer.First.
func (a *Addresses) preferred(pool string, prefer Preference) (netip.Addr, bool) {
	for _, addr := range prefer.First {
		_, err := a.Pools[pool].SlotOf(addr)
		if err == nil && a.available(pool, addr, prefer) && !a.comesLast(pool, addr, prefer) {
			return addr, true
		}
	}
	return netip.Addr{}, false
}

// comesLast returns true if prefer.Last has the address, its twin, or for a child a part of its /30.
func (a *Addresses) comesLast(pool string, addr netip.Addr, prefer Preference) bool {
	if prefer.Last[addr] || prefer.Last[a.Pools[pool].Twin(addr)] {
		return true
	}
	slot := endpoint.SlotAddresses(addr)
	return pool == Children && slices.ContainsFunc(slot[:], func(other netip.Addr) bool { return prefer.Last[other] })
}
