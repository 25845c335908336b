// Package fib asks the kernel which route it uses for an address, and lists routes.
package fib

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
)

// Lookup returns the route that the kernel would use for addr, or nil (ip route get fibmatch). The zone of a
// link-local address may be the index of its link.
func Lookup(h *netlink.Handle, addr netip.Addr) (*netlink.Route, error) {
	link, _ := strconv.Atoi(addr.Zone()) // 0 is any link
	routes, err := h.RouteGetWithOptions(addr.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true, OifIndex: link})
	switch {
	case errors.Is(err, unix.ENETUNREACH), errors.Is(err, unix.EHOSTUNREACH),
		errors.Is(err, unix.EACCES), errors.Is(err, unix.EINVAL):
		return nil, nil // no route, or an unreachable one
	case err != nil:
		return nil, fmt.Errorf("look up %s: %w", addr, err)
	case len(routes) == 0:
		return nil, nil
	}
	return &routes[0], nil
}

// Read returns the wanted routes with filter's table, protocol and type, as far as those are set. wanted may be nil.
func Read(
	h *netlink.Handle, family int, filter netlink.Route, wanted func(netlink.Route) bool,
) ([]netlink.Route, error) {
	routes, err := nldump.Retry(func() (kept []netlink.Route, err error) {
		err = h.RouteListFilteredIter(family, &filter, netlink.RT_FILTER_TABLE, func(r netlink.Route) bool {
			matches := cmp.Or(filter.Protocol, r.Protocol) == r.Protocol && cmp.Or(filter.Type, r.Type) == r.Type
			if matches && (wanted == nil || wanted(r)) {
				kept = append(kept, r)
			}
			return true
		})
		return kept, err
	})
	if err != nil && !errors.Is(err, unix.ENOENT) { // the kernel makes a table for its first route
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return routes, nil
}

// List is Read in the calling thread's namespace. The kernel applies the filter, with its link, and sends no others.
func List(family int, filter netlink.Route, wanted func(netlink.Route) bool) ([]netlink.Route, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	defer h.Close()
	if err := errors.Join(h.SetStrictCheck(true), h.SetSocketTimeout(netlink.GetSocketTimeout())); err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return Read(h, family, filter, wanted)
}

// Each is List for a caller that keeps less than whole routes. If the kernel interrupts the list, f sees routes again.
func Each(family int, filter netlink.Route, f func(netlink.Route)) error {
	_, err := List(family, filter, func(r netlink.Route) bool {
		f(r)
		return false
	})
	return err
}

// IsLocal reports whether the kernel accepts packets to addr.
func IsLocal(h *netlink.Handle, addr netip.Addr) (bool, error) {
	r, err := Lookup(h, addr)
	return r != nil && r.Type == unix.RTN_LOCAL, err
}

// AwaitLocal waits until the kernel accepts packets to a new address. The local route of an IPv6 address comes from a
// kernel thread, even without duplicate address detection (addrconf_dad_work in net/ipv6/addrconf.c).
func AwaitLocal(h *netlink.Handle, addr netip.Addr, patience time.Duration) error {
	deadline := time.Now().Add(patience)
	for pause := 50 * time.Microsecond; ; pause += pause / 2 {
		if isLocal, err := IsLocal(h, addr); isLocal || err != nil {
			return err
		}
		left := time.Until(deadline)
		if left <= 0 {
			return errors.New("the kernel has not made its local route")
		}
		time.Sleep(min(pause, left))
	}
}
