package links

import (
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
)

// Destinations returns the networks to which the host has a route. It leaves out routes as wide as
// 10.0.0.0/8, because those of VPNs would leave no private range.
func (h *Host) Destinations() (all []netip.Prefix, _ error) {
	routes, err := nsHandle{route: h.route}.routesOf(netlink.FAMILY_ALL, unix.RT_TABLE_UNSPEC, func(netlink.Route) bool { return true })
	for _, r := range routes {
		if p := ipnet.Prefix(r.Dst); p.Bits() > 8 && !isReservation(r) {
			all = append(all, p)
		}
	}
	return all, err
}
