package links

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/vishvananda/netlink"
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
	o.host.indexes.Store(ownLink{o.ep.Generation, o.Link}, l.Attrs().Index)
	if o.leadsToGuest() { // the library has not read the new link
		read, err := o.read(s)
		if read == nil {
			return cmp.Or(err, errors.New("vanished while it was made"))
		}
		o.noteGuest(read)
	}
	if o.PeerWaits {
		if err := o.markWaitingPeer(s); err != nil {
			return err
		}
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
	// By default the kernel makes queues for each CPU, removes all but one, and waits for RCU.
	attrs.NumTxQueues, attrs.NumRxQueues = 1, 1
	attrs.Group = o.ep.LinkGroup()
	// With a given MAC address, udev does not set another (MACAddressPolicy).
	attrs.HardwareAddr = net.HardwareAddr(host[:])
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerMTU = o.Peer, uint32(o.MTUBytes)
	veth.PeerHardwareAddr = net.HardwareAddr(peer[:])
	err := o.ns.Control(func(fd int) error {
		_ = s.route.SetNetNsIdByFd(fd, o.host.nsIDs.next()) // it may have one already; else the kernel picks one
		if !o.PeerWaits {
			veth.PeerNamespace = netlink.NsFd(fd)
		}
		return s.route.LinkAdd(veth)
	})
	if err == nil && veth.Index != 0 { // the library has asked for it
		o.found[[2]string{o.Where, o.Link}] = veth
	}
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

func checkVeth(o *Object, s nsHandle, _ netlink.Link) ([]problem, error) {
	return checkDevice(o, s, "veth")
}

// checkDevice compares type and alias. MTU and other attributes have their own objects.
func checkDevice(o *Object, s nsHandle, linkType string) ([]problem, error) {
	l, err := o.read(s)
	switch {
	case err != nil:
		return nil, err
	case l == nil:
		return missingObject(), nil
	case l.Type() != linkType:
		return differs("is a %s, want a %s", l.Type(), linkType), nil
	}
	if g, ok := markOf(l); !ok || g != o.ep.Generation {
		return differs("alias is %q, want %q", l.Attrs().Alias, o.ep.Generation.Alias()), nil
	}
	o.found[[2]string{o.Where, o.Link}] = l
	if o.leadsToGuest() {
		o.noteGuest(l)
	}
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
		return errors.Join(err, errors.New("was deleted, renamed or moved by another program; call DEL and ADD again"))
	}
	return o.setMark(s, l)
}
