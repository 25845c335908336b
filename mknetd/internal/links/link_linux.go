package links

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// markOf returns the generation in a link's alias. ok is false if the link is not ours.
func markOf(l netlink.Link) (g endpoint.Generation, ok bool) {
	digits, ok := strings.CutPrefix(l.Attrs().Alias, endpoint.AliasPrefix)
	if !ok {
		return g, false
	}
	g, err := endpoint.ParseGeneration(digits)
	return g, err == nil
}

// setMark sets the alias. The kernel does not accept one when it creates a link.
func (o *Object) setMark(s nsHandle, l netlink.Link) error {
	alias := o.ep.Generation.Alias()
	if l.Attrs().Alias == alias {
		return nil
	}
	if err := s.route.LinkSetAlias(l, alias); err != nil {
		return fmt.Errorf("set the alias: %w", err)
	}
	l.Attrs().Alias = alias
	return nil
}

func foreignLink(l netlink.Link) error {
	return fmt.Errorf("a %s named %s with alias %q exists already: %w (rename or delete it)",
		l.Type(), l.Attrs().Name, l.Attrs().Alias, ErrForeign)
}

// ensureVeth creates the peer directly in its namespace with its final name, because
// moving or renaming a link takes several milliseconds.
func ensureVeth(o *Object, s nsHandle, _ netlink.Link) error {
	if err := o.makeVeth(s); err != nil {
		return err
	}
	l, err := o.required(s)
	if err != nil {
		return err
	}
	return o.setMark(s, l)
}

func (o *Object) makeVeth(s nsHandle) error {
	if o.ns == nil {
		return errors.New("its namespace is gone")
	}
	attrs := netlink.NewLinkAttrs() // with TxQLen -1, which means the driver's default
	attrs.Name, attrs.MTU = o.Link, o.MTUBytes
	host, peer := o.ep.Generation.HostMAC(), o.ep.PodMAC()
	attrs.Group = o.ep.LinkGroup()
	// With a given MAC address, udev does not set another (MACAddressPolicy).
	attrs.HardwareAddr = net.HardwareAddr(host[:])
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerMTU = o.Peer, uint32(o.MTUBytes)
	veth.PeerHardwareAddr = net.HardwareAddr(peer[:])
	err := o.ns.Control(func(fd int) error {
		veth.PeerNamespace = netlink.NsFd(fd)
		return s.route.LinkAdd(veth)
	})
	if !errors.Is(err, unix.EEXIST) {
		return err
	}
	if l, err := o.device(s); err != nil || l != nil {
		return err // it exists already
	}
	if l, err := s.find(o.Link); err != nil || l != nil {
		return errors.Join(err, foreignLink(l))
	}
	err = fmt.Errorf("its other end %s: %w", o.Peer, ErrForeign)
	if o.Peer == o.ep.IfName {
		err = fmt.Errorf("%w: %w", ErrExists, err)
	}
	return err
}

// checkDevice compares type and alias. MTU and other properties have their own objects.
func checkDevice(o *Object, s nsHandle, _ netlink.Link) ([]string, error) {
	kind := "veth"
	if o.Kind == KindTun || o.Kind == KindTAP {
		kind = "tuntap"
	}
	l, err := s.link(o.Link)
	switch {
	case err != nil:
		return nil, err
	case l == nil:
		return []string{"missing"}, nil
	case l.Type() != kind:
		return []string{fmt.Sprintf("is a %s, want a %s", l.Type(), kind)}, nil
	}
	if g, ok := markOf(l); !ok || g != o.ep.Generation {
		return []string{fmt.Sprintf("alias is %q, want %q", l.Attrs().Alias, o.ep.Generation.Alias())}, nil
	}
	o.found[[2]string{o.Where, o.Link}] = l
	return nil, nil
}

// ensurePeer sets the alias of the other end, which ensureVeth has created.
func ensurePeer(o *Object, s nsHandle, _ netlink.Link) error {
	l, err := o.device(s)
	if err != nil {
		return err
	}
	if l == nil {
		if l, err = s.link(o.Link); err == nil && l != nil {
			return foreignLink(l)
		}
		return errors.Join(err, fmt.Errorf("is not in the namespace although %s exists (did another program rename or move it?)", o.ep.HostLink))
	}
	return o.setMark(s, l)
}

// removeDevice deletes a device with everything on it. Do this before you remove
// firewall rules. With a host veth the kernel also deletes its peer.
func removeDevice(ctx context.Context, o *Object, s nsHandle) error {
	if o.onBorrowed() {
		return o.giveBack(s)
	}
	if s.ns != nil && o.Link == peerName(o.ep) {
		return nil
	}
	l, err := o.device(s)
	if err == nil && l == nil && s.ns == nil {
		l, err = o.host.renamed(o.ep)
	}
	if err != nil || l == nil {
		return err
	}
	clear(o.found)
	if s.ns == nil {
		err = o.host.deletions.Do(ctx, l)
	} else {
		err = s.route.LinkDel(l)
	}
	if err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete: %w", err)
	}
	return nil
}

// renamed finds the endpoint's host veth by its alias; nil if there is none.
func (h *Host) renamed(ep endpoint.Endpoint) (netlink.Link, error) {
	all, err := h.links()
	for _, l := range all {
		if g, ours := markOf(l); ours && g == ep.Generation {
			return l, nil
		}
	}
	return nil, err
}

// deleteLinks deletes host links together, as one device group: the kernel needs about
// 20 ms for one link, and hardly more for a group.
func (h *Host) deleteLinks(_ context.Context, links ...netlink.Link) error {
	for _, l := range links {
		if err := h.route.LinkSetGroup(l, endpoint.GoingGroup); err != nil && !errors.Is(err, unix.ENODEV) {
			return err
		}
	}
	req := nl.NewNetlinkRequest(unix.RTM_DELLINK, unix.NLM_F_ACK)
	req.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	req.AddData(nl.NewRtAttr(unix.IFLA_GROUP, nl.Uint32Attr(endpoint.GoingGroup)))
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	if errors.Is(err, unix.ENODEV) { // all are deleted already
		return nil
	}
	return err
}
