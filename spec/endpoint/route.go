package endpoint

import (
	"net/netip"
	"slices"
)

// Route is a route through a pod's gateway with the attributes of CNI 1.1.0. An attribute
// that is 0 has the kernel's default.
type Route struct {
	Dst      netip.Prefix `json:"dst"`
	Priority uint32       `json:"priority,omitempty"` // the metric
	Table    uint32       `json:"table,omitempty"`
	MTUBytes uint16       `json:"mtu,omitempty"`
	MSSBytes uint16       `json:"advmss,omitempty"`
}

// TakesDefaultRoute reports whether the endpoint may have the default route of its
// namespace in IPv4.
func (e Endpoint) TakesDefaultRoute() bool { return e.TakesDefault(IPv4) }

// TakesDefault is TakesDefaultRoute for a family. An IPAM plugin withholds that route if it gives
// only other routes, in either family.
func (e Endpoint) TakesDefault(f Family) bool {
	given := len(e.Routes) + len(e.TunedRoutes) + len(e.IPv6.Routes) + len(e.IPv6.TunedRoutes)
	return given == 0 || slices.ContainsFunc(e.IP(f).Routes, func(p netip.Prefix) bool { return p.Bits() == 0 })
}
