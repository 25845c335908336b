package tunnel

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/mknetd/internal/kernel/links"
)

// compareRoutes returns our superfluous routes, and the missing or wrong ones.
func compareRoutes(want map[netip.Prefix]netlink.Route) (stale, missing []netlink.Route, err error) {
	ours := netlink.Route{Table: unix.RT_TABLE_MAIN, Protocol: links.ClusterProtocol}
	have, err := fib.List(netlink.FAMILY_ALL, ours, nil)
	if err != nil {
		return nil, nil, fmt.Errorf("routes to nodes: %w", err)
	}
	right := map[netip.Prefix]bool{}
	for _, r := range have {
		prefix := ipnet.Prefix(r.Dst)
		w, wanted := want[prefix]
		if !wanted {
			stale = append(stale, r)
		}
		right[prefix] = wanted && r.LinkIndex == w.LinkIndex && r.Gw.Equal(w.Gw)
	}
	for prefix, r := range want {
		if !right[prefix] {
			r.Dst = ipnet.From(prefix)
			r.Protocol = links.ClusterProtocol
			missing = append(missing, r)
		}
	}
	return stale, missing, nil
}

// setRoutes tries all routes, so that one bad node does not cut off the others.
func setRoutes(routes []netlink.Route) (first error) {
	for _, r := range routes {
		if err := netlink.RouteReplace(&r); err != nil && first == nil {
			first = fmt.Errorf("route to %s: %w", r.Dst, err)
		}
	}
	return first
}

func deleteRoutes(routes []netlink.Route) error {
	for _, r := range routes {
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("delete the route to %s: %w", r.Dst, err)
		}
	}
	return nil
}

// noRoute recognises the kernel's errors for a missing route, and for routes of the types
// unreachable, prohibit and blackhole.
func noRoute(err error) bool {
	return errors.Is(err, unix.ENETUNREACH) || errors.Is(err, unix.EHOSTUNREACH) ||
		errors.Is(err, unix.EACCES) || errors.Is(err, unix.EINVAL)
}
