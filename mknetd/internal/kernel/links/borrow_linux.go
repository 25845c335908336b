package links

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/nldump"
	"mknet/mknetd/internal/kernel/tc"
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
	addrs, err := nldump.Retry(func() ([]netlink.Addr, error) { return h.route.AddrList(l, netlink.FAMILY_ALL) })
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
	qdiscs, err := nldump.Retry(func() ([]netlink.Qdisc, error) { return h.route.QdiscList(l) })
	if slices.ContainsFunc(qdiscs, func(q netlink.Qdisc) bool { return q.Type() == "ingress" }) {
		return refusal("has an ingress qdisc of another program")
	}
	if err != nil {
		return err
	}
	filters, err := tc.Hook{Route: h.route, Link: l}.Filters()
	if len(filters) > 0 && filters[0].Attrs().Handle != tc.Handle {
		return refusal("has a tc filter of another program")
	}
	return err
}

// unrouted returns an error if a route leads through the device. An uplink needs no address of
// its own.
func (h *Host) unrouted(index int) error {
	routes, err := fib.List(netlink.FAMILY_ALL, netlink.Route{LinkIndex: index}, nil)
	for _, r := range routes {
		through := r.LinkIndex == index || slices.ContainsFunc(r.MultiPath, func(hop *netlink.NexthopInfo) bool { return hop.LinkIndex == index })
		if through && r.Protocol != unix.RTPROT_KERNEL { // the kernel's own are for link-local addresses
			return inUse("for the route to %s", r.Dst)
		}
	}
	return err
}

func (o *Object) onBorrowed() bool { return o.Where == inHost && o.Link == o.ep.Device.Name }

// ensureBorrowed gives the device its alternative name, and closes it until the relay replaces
// this filter. Only ADD calls it, right after Borrowable has told the index. It also removes old
// names: a DEL leaves one if the device is in another namespace.
func ensureBorrowed(o *Object, s nsHandle, _ netlink.Link) error {
	l, _, err := s.describeLink(linkRequest(o.ep.Device.Index))
	if l == nil {
		return cmp.Or(err, errors.New("has left the host"))
	}
	o.host.lent.Store(o.ep.Generation, l.Attrs().Index)
	if err := unless(unix.EEXIST, s.route.LinkAddAltName(l, o.Value)); err != nil {
		return fmt.Errorf("add the alternative name: %w", err)
	}
	for _, gen := range borrowers(l) {
		if gen != o.ep.Generation {
			err = errors.Join(err, s.route.LinkDelAltName(l, lentName(gen)))
		}
	}
	return errors.Join(err, o.closeBorrowed(s, l))
}

func checkBorrowed(o *Object, s nsHandle, _ netlink.Link) ([]problem, error) {
	l, err := o.device(s)
	switch {
	case err != nil:
		return nil, err
	case l == nil:
		return []problem{{endpoint.Missing, "missing: no device has the alternative name " + o.Value}}, nil
	}
	o.host.lent.Store(o.ep.Generation, l.Attrs().Index)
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
