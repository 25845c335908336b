package links

import (
	"net/netip"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
)

// Destinations returns the networks to which the host has a route. It leaves out routes as wide as
// 10.0.0.0/8, because those of VPNs would leave no private range.
func (h *Host) Destinations() (all []netip.Prefix, _ error) {
	err := fib.Each(netlink.FAMILY_ALL, netlink.Route{}, func(r netlink.Route) {
		if p := ipnet.Prefix(r.Dst); p.Bits() > 8 && !isReservation(r) {
			all = append(all, p)
		}
	})
	return all, err
}
