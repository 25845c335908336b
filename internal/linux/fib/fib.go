// Package fib asks the kernel which route it uses for an address.
package fib

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Lookup returns the route that the kernel would use for addr, or nil (ip route get fibmatch).
func Lookup(h *netlink.Handle, addr netip.Addr) (*netlink.Route, error) {
	routes, err := h.RouteGetWithOptions(addr.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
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
