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
// namespace. An IPAM plugin withholds it if it gives only other routes.
func (e Endpoint) TakesDefaultRoute() bool {
	return len(e.Routes)+len(e.TunedRoutes) == 0 || slices.ContainsFunc(e.Routes, func(p netip.Prefix) bool { return p.Bits() == 0 })
}
