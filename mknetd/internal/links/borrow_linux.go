package links

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
	"mknet/spec/endpoint"
)

// refusal says why a device is not free. Other errors mean that mknetd could not find out.
type refusal string

func (r refusal) Error() string { return string(r) }

func inUse(format string, what any) refusal {
	return refusal("the host uses it, " + fmt.Sprintf(format, what))
}

// Borrowable describes a NIC of the host, or says why no endpoint may have it. A mistyped
// name must not cut the host off.
func (h *Host) Borrowable(name string) (endpoint.Device, endpoint.MAC, error) {
	l, err := nsHandle{route: h.route}.find(name)
	if err == nil {
		err = h.unused(l)
	}
	if err != nil {
		return endpoint.Device{}, endpoint.MAC{}, err
	}
	a := l.Attrs()
	return endpoint.Device{Name: a.Name, Index: a.Index, MTUBytes: a.MTU}, macOf(l), nil
}

func (h *Host) unused(l netlink.Link) error {
	if l == nil {
		return refusal("the host has no such device")
	}
	a := l.Attrs()
	switch _, ours := markOf(l); {
	case ours:
		return refusal("belongs to another endpoint")
	case a.EncapType != "ether":
		return refusal("is not an Ethernet device")
	case a.MasterIndex != 0:
		return refusal("is a port of a bridge, a bond or a VRF")
	case a.MTU < endpoint.MinMTU:
		return refusal(fmt.Sprint("has an MTU below ", endpoint.MinMTU))
	case hasXDP(l):
		return errXDP
	}
	addrs, err := netns.Dump(func() ([]netlink.Addr, error) { return h.route.AddrList(l, netlink.FAMILY_ALL) })
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return a.IP.To4() != nil || !a.IP.IsLinkLocalUnicast() }); i >= 0 {
		return inUse("with the address %s", addrs[i].IP)
	}
	if err := h.unrouted(a.Index); err != nil {
		return err
	}
	all, err := h.links()
	for _, other := range all {
		if o := other.Attrs(); o.MasterIndex == a.Index || o.ParentIndex == a.Index && o.NetNsID < 0 && other.Type() != "veth" {
			return inUse("for %s", o.Name)
		}
	}
	if err != nil {
		return err
	}
	qdiscs, err := netns.Dump(func() ([]netlink.Qdisc, error) { return h.route.QdiscList(l) })
	if slices.ContainsFunc(qdiscs, func(q netlink.Qdisc) bool { return q.Type() == "ingress" }) {
		return refusal("has an ingress qdisc of another program")
	}
	if err != nil {
		return err
	}
	f, err := nsHandle{route: h.route}.firstFilter(l, netlink.HANDLE_MIN_INGRESS)
	if f != nil && f.Attrs().Handle != filterHandle {
		return refusal("has a tc filter of another program")
	}
	return err
}

// unrouted returns an error if a route leads through the device. An uplink needs no address of
// its own.
func (h *Host) unrouted(index int) error {
	routes, err := netns.Dump(func() ([]netlink.Route, error) {
		return h.route.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	for _, r := range routes {
		through := r.LinkIndex == index || slices.ContainsFunc(r.MultiPath, func(hop *netlink.NexthopInfo) bool { return hop.LinkIndex == index })
		if through && r.Protocol != unix.RTPROT_KERNEL { // the kernel's own are for link-local addresses
			return inUse("for the route to %s", r.Dst)
		}
	}
	return err
}

// describeBorrowed finds the endpoint's device; nil if it is gone. Without our alternative name,
// its index is not enough, because a device from another namespace may bring the same. It must
// also have its MAC address of the ADD. A name proves less, so it counts only during the ADD, when
// udev may still change the address.
func (s nsHandle) describeBorrowed(ep endpoint.Endpoint) (netlink.Link, []byte, error) {
	l, attributes, err := s.describeName(lentName(ep.Generation))
	if l != nil || err != nil {
		return l, attributes, err
	}
	l, attributes, err = s.describeLink(linkRequest(ep.Device.Index))
	if l == nil || macOf(l) != ep.Guest.GatewayMAC && (ep.State != endpoint.Allocating || l.Attrs().Name != ep.Device.Name) {
		return nil, nil, err
	}
	return l, attributes, nil
}

func (o *Object) onBorrowed() bool { return o.Where == inHost && o.Link == o.ep.Device.Name }

// ensureBorrowed closes the device until the relay replaces this filter.
func ensureBorrowed(o *Object, s nsHandle, _ netlink.Link) error {
	l, err := o.required(s)
	if err != nil {
		return err
	}
	return o.closeBorrowed(s, l)
}

func checkBorrowed(o *Object, s nsHandle, _ netlink.Link) ([]string, error) {
	switch l, err := o.device(s); {
	case err != nil:
		return nil, err
	case l == nil:
		return []string{"missing"}, nil
	}
	return nil, nil
}

func (o *Object) closeBorrowed(s nsHandle, l netlink.Link) error {
	filter := *o
	filter.Value = closed
	return ensureFilter(&filter, s, l)
}

// giveBack leaves the device down and closed. The child may still run, and mk_vnet receives
// its frames even while the device is down.
func (o *Object) giveBack(s nsHandle, l netlink.Link) error {
	return errors.Join(o.closeBorrowed(s, l), ensureNoXDP(o, s, l), s.route.LinkSetDown(l))
}
