package links

import (
	"context"
	"io/fs"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nlio"
	"mknet/internal/linux/procsys"
	"mknet/internal/wakeup"
	"mknet/spec/endpoint"
)

// One change of the host can make the kernel reset something on all links, without a report.
// This file finds that at a fraction of the cost of reconciling all endpoints.

// ForwardingSysctl returns the path of the sysctl that lets one link forward.
func ForwardingSysctl(f endpoint.Family, link string) string {
	if f == endpoint.IPv6 {
		return conf6 + link + "/" + forceSysctl
	}
	return forwarding(link)
}

// ForwardingOff returns true if a link has the family, and does not forward it. Each write of 0 to
// IPv6's all/forwarding does that to all links (net/ipv6/addrconf.c, addrconf_forward_change).
func ForwardingOff(f endpoint.Family, link string) bool {
	v, _ := procsys.Read(ForwardingSysctl(f, link))
	if v == "0" && f == endpoint.IPv6 {
		v, _ = procsys.Read(conf6 + "all/forwarding")
	}
	return v == "0"
}

// NotifyForwarding sends due when the kernel reports a changed sysctl of the family, until ctx ends.
func NotifyForwarding(ctx context.Context, f endpoint.Family, due wakeup.Signal) {
	group := uint32(unix.RTNLGRP_IPV4_NETCONF)
	if f == endpoint.IPv6 {
		group = unix.RTNLGRP_IPV6_NETCONF
	}
	nlio.Notify(ctx, nlio.Groups{
		Protocol: unix.NETLINK_ROUTE,
		Numbers:  []uint32{group},
		Types:    []uint16{unix.RTM_NEWNETCONF},
	}, due)
}

// ForwardAgain turns on forwarding for the host link of an endpoint, unless the link is gone.
func (h *Host) ForwardAgain(f endpoint.Family, ep endpoint.Endpoint) error {
	l, err := h.brief().link(ep.HostLink)
	if l == nil || !belongs(l, ep) {
		return err
	}
	if f == endpoint.IPv4 { // a write to the file would be reported, and start a check of the endpoint
		return unless(unix.ENODEV, h.brief().setIPv4Sysctl(l, "forwarding", "1"))
	}
	return unless(fs.ErrNotExist, procsys.Write(ForwardingSysctl(f, ep.HostLink), "1"))
}

// Unrouted returns the endpoints to which the host has no IPv4 route. The kernel deletes routes
// with their source address, also if a DHCP client adds that again at once.
func (h *Host) Unrouted(all []endpoint.Endpoint) ([]endpoint.Endpoint, error) {
	routes, err := fib.List(unix.AF_INET, netlink.Route{Table: unix.RT_TABLE_MAIN, Protocol: Protocol}, nil)
	if err != nil {
		return nil, err
	}
	routed := map[netip.Addr]bool{}
	for _, r := range routes {
		routed[ipnet.Prefix(r.Dst).Addr()] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(ep endpoint.Endpoint) bool { return routed[ep.Address] }), nil
}
