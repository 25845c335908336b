package links

import (
	"errors"
	"fmt"
	"net/netip"
	"path"
	"strconv"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/procsys"
	"mknet/spec/endpoint"
)

// This file has the requests in which the kernel's IPv6 differs from its IPv4.

// DisabledIPv6 returns true if the administrator has turned IPv6 off for the whole host, and not
// on again for new links.
func DisabledIPv6() bool {
	off, err := procsys.Read(conf6 + "all/disable_ipv6")
	if err == nil && off != "0" {
		off, err = procsys.Read(conf6 + "default/disable_ipv6")
	}
	return err == nil && off != "0"
}

// familyNumber returns AF_INET or AF_INET6.
func familyNumber(a netip.Addr) int {
	if a.Is6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

// ensureEitherSysctl avoids the files of IPv6 where it can, see devconf.
func ensureEitherSysctl(o *Object, s nsHandle, l netlink.Link) error {
	switch name := path.Base(o.Path); {
	case o.family() == endpoint.IPv4:
	case o.Path == loopbackDisabled:
		return s.enableLoopback6()
	case name == "addr_gen_mode" && o.Value == "0":
		return s.route.LinkSetIP6AddrGenMode(l, nl.IN6_ADDR_GEN_MODE_EUI64)
	case name == "addr_gen_mode":
		return s.route.LinkSetIP6AddrGenMode(l, nl.IN6_ADDR_GEN_MODE_NONE)
	case o.Path == allForwarding:
		return s.ns.WriteSysctl(o.Path, o.Value)
	case name == "disable_ipv6" && o.Value == "0": // as it mostly is
		if have, err := o.sysctlValue(s, l); err != nil || have == o.Value {
			return err
		}
	}
	return ensureSysctl(o, s, l)
}

func (s nsHandle) enableLoopback6() error {
	const loopbackIndex = 1 // in every namespace
	_, attributes, err := s.describeLink(linkRequest(loopbackIndex))
	if err != nil {
		return err
	}
	if off, err := sysctlIn(attributes, "ipv6/disable_ipv6"); err != nil || off == "0" {
		return err
	}
	return s.ns.WriteSysctl(loopbackDisabled, "0")
}

// address6 returns an IPv6 address of the device with its prefix length, or the zero prefix.
func (s nsHandle) address6(l netlink.Link, addr netip.Addr) (netip.Prefix, error) {
	req := nl.NewNetlinkRequest(unix.RTM_GETADDR, 0)
	msg := nl.NewIfAddrmsg(unix.AF_INET6)
	msg.Index = uint32(l.Attrs().Index)
	req.AddData(msg)
	req.AddData(nl.NewRtAttr(unix.IFA_ADDRESS, addr.AsSlice()))
	reply, err := s.get(req, unix.RTM_NEWADDR)
	if reply == nil {
		return netip.Prefix{}, unless(unix.EADDRNOTAVAIL, err)
	}
	return netip.PrefixFrom(addr, int(nl.DeserializeIfAddrmsg(reply).Prefixlen)), nil
}

// awaitLocal returns when the kernel accepts packets to an address. It only has to wait on an
// overloaded host, because other steps lie between the address and this one.
func awaitLocal(o *Object, s nsHandle, l netlink.Link) error {
	return fib.AwaitLocal(s.route.Handle, scoped(o.Via, l), 10*time.Second)
}

// scoped ties a link-local address to its link, because the links of other attachments have the same one.
func scoped(addr netip.Addr, l netlink.Link) netip.Addr {
	if !addr.IsLinkLocalUnicast() {
		return addr
	}
	return addr.WithZone(strconv.Itoa(l.Attrs().Index))
}

func checkLocal(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	if isLocal, err := fib.IsLocal(s.route.Handle, scoped(o.Via, l)); isLocal || err != nil {
		return nil, err
	}
	return missingObject(), nil
}

// defaultMetric6 is the metric of an IPv6 route that names none (IP6_RT_PRIO_USER).
const defaultMetric6 = 1024

// metric is the route's metric as the kernel reports it.
func (s Step) metric() int {
	if s.Priority == 0 && s.Prefix.Addr().Is6() {
		return defaultMetric6
	}
	return int(s.Priority)
}

// appendRoute6 puts a pod's route behind those of other interfaces to the same destination. With
// the same metric IPv6 would spread the flows over all, whatever their source address is.
func appendRoute6(o *Object, s nsHandle, l netlink.Link) error {
	want := o.message(l)
	for want.Priority = o.metric(); want.Priority < o.metric()+MaxAttachments; want.Priority++ {
		if err := s.route.RouteAdd(want); !errors.Is(err, unix.EEXIST) {
			return err
		}
		routes, err := s.routesOf(unix.AF_INET6, o.table(), func(r netlink.Route) bool { return r.Priority == want.Priority && sameRoute(r, *want) })
		if err != nil || len(routes) > 0 {
			return err
		}
	}
	return fmt.Errorf("no metric is free: %w", unix.EEXIST)
}
