package links

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
)

// reservationMetric lets any other route to that address win.
const reservationMetric = 1<<31 - 1

func reservation(first netip.Addr) *netlink.Route {
	return &netlink.Route{
		Dst: ipnet.From(Single(first)), Type: unix.RTN_UNREACHABLE, Scope: netlink.SCOPE_LINK,
		Protocol: Protocol, Priority: reservationMetric,
	}
}

func isReservation(r netlink.Route) bool {
	return r.Protocol == Protocol && r.Type == unix.RTN_UNREACHABLE && r.Priority == reservationMetric
}

// Reserve keeps dockerd from choosing a subnet with one of these IPv4 addresses, and removes our
// other reservations. dockerd skips each subnet that overlaps a route with the scope "link"
// (InferReservedNetworks in its libnetwork). Pass only the first address of a range, which no
// machine has, because the LAN or a VPN may use the rest.
func (h *Host) Reserve(addresses []netip.Addr) error {
	have, err := fib.List(unix.AF_INET, netlink.Route{Table: unix.RT_TABLE_MAIN, Protocol: Protocol}, isReservation)
	for _, r := range have {
		if a := ipnet.Prefix(r.Dst).Addr(); !slices.Contains(addresses, a) {
			err = errors.Join(err, unless(unix.ESRCH, h.route.RouteDel(reservation(a))))
		}
	}
	return errors.Join(err, h.EnsureReserved(addresses))
}

// EnsureReserved is like Reserve, but removes nothing, and so need not read the routes.
func (h *Host) EnsureReserved(addresses []netip.Addr) (err error) {
	for _, a := range addresses {
		err = errors.Join(err, unless(unix.EEXIST, h.route.RouteAdd(reservation(a))))
	}
	return err
}
