package tunnel

import (
	"errors"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/mknetd/internal/kernel/links"
)

const (
	// reservedMetric tells the routes of Reserve from those of other programs.
	reservedMetric = 110110
	loopbackIndex  = 1
)

// Reserve adds an unreachable route for each range, so that packets without a better route do not go
// to the default gateway. Such a route outlives the devices, a flush of the firewall and a start of
// systemd-networkd. The first address of each own range becomes local, so that it replies to doctor
// without a tunnel too. Reserve removes its routes for all other ranges.
func Reserve(own, others []netip.Prefix) error {
	have, err := readReserved()
	if err != nil {
		return err
	}
	missing := planReserved(own, others)
	var stale []netlink.Route
	for _, r := range have {
		to := ipnet.Prefix(r.Dst)
		if _, wanted := missing[to]; wanted {
			delete(missing, to)
		} else {
			stale = append(stale, r)
		}
	}
	return errors.Join(setRoutes(slices.Collect(maps.Values(missing))), deleteRoutes(stale))
}

// Reserved returns the ranges that Reserve has made unreachable.
func Reserved() (ranges []netip.Prefix, _ error) {
	routes, err := readReserved()
	for _, r := range routes {
		if r.Type == unix.RTN_UNREACHABLE {
			ranges = append(ranges, ipnet.Prefix(r.Dst))
		}
	}
	return ranges, err
}

// Release removes the unreachable route of one range, if it exists.
func Release(r netip.Prefix) error {
	return deleteRoutes([]netlink.Route{planReserved(nil, []netip.Prefix{r})[r]})
}

func planReserved(own, others []netip.Prefix) map[netip.Prefix]netlink.Route {
	routes := map[netip.Prefix]netlink.Route{}
	add := func(to netip.Prefix, r netlink.Route) {
		r.Dst = ipnet.From(to)
		r.Priority = reservedMetric
		r.Protocol = unix.RTPROT_KERNEL // the check for overlaps skips this protocol
		routes[to] = r
	}
	for _, r := range slices.Concat(own, others) {
		add(r, netlink.Route{Type: unix.RTN_UNREACHABLE})
	}
	for _, first := range firstAddresses(own) {
		add(links.Single(first), netlink.Route{
			Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST, LinkIndex: loopbackIndex,
		})
	}
	return routes
}

func readReserved() ([]netlink.Route, error) {
	return fib.List(netlink.FAMILY_ALL, netlink.Route{Protocol: unix.RTPROT_KERNEL}, func(r netlink.Route) bool {
		return r.Priority == reservedMetric && r.Type != unix.RTN_UNICAST
	})
}
