package links

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// removeUp deletes a device, but only stops a TAP. To delete a TAP, the kernel holds the RTNL lock
// for two RCU grace periods (kernel/bpf/tcx.c, tcx_uninstall). So that begins after the host link
// has gone, and runs beside iptables, which waits for RCU too. The TAP's own object completes it.
func removeUp(ctx context.Context, o *Object, s nsHandle) error {
	if o.ns == nil || o.ep.Mode.Wiring() != endpoint.ByTAP {
		return removeDevice(ctx, o, s)
	}
	if o.Where == inNS && o.Link == o.ep.ChildLink() {
		l, err := o.device(s)
		if l == nil {
			return err
		}
		return unless(unix.ENODEV, s.route.LinkSetDown(l))
	}
	tap := o.found[[2]string{inNS, o.ep.ChildLink()}]
	if err := removeDevice(ctx, o, s); err != nil || o.Where != inHost || tap == nil {
		return err
	}
	_, err := o.host.at(inNS, o.ns).beginUnregister(linkMessage(unix.RTM_DELLINK, unix.NLM_F_ACK, tap.Attrs().Index), tap)
	return err
}

// removeDevice deletes a device with everything on it. Do this before you remove
// firewall rules. With a host veth the kernel also deletes its peer.
func removeDevice(ctx context.Context, o *Object, s nsHandle) error {
	if o.onBorrowed() {
		l, err := o.device(s)
		if l == nil {
			return err
		}
		return o.giveBack(s, l)
	}
	if s.ns != nil && o.Link == peerName(*o.ep) {
		return nil
	}
	own := ownLink{o.ep.Generation, o.Link}
	l, err := o.device(s)
	if err == nil && l == nil && s.ns == nil {
		l, err = o.host.renamed(own)
	}
	if err != nil {
		return err
	}
	clear(o.found)
	switch {
	case l == nil:
	case s.ns == nil:
		err = o.host.deletions.Do(ctx, l)
	default:
		err = s.unregister(linkMessage(unix.RTM_DELLINK, unix.NLM_F_ACK, l.Attrs().Index), l)
	}
	if err != nil {
		return fmt.Errorf("delete: %w", err)
	}
	if s.ns == nil {
		o.host.indexes.Delete(own)
		o.host.guests.Delete(own.gen)
	}
	return nil
}

// ownLink is a veth on the host, with the name that mknetd gave it.
type ownLink struct {
	gen  endpoint.Generation
	name string
}

// renamed finds a veth by its alias; nil if there is none. Mostly it has gone with its
// namespace, and a known index proves that without a list of all links.
func (h *Host) renamed(own ownLink) (_ netlink.Link, err error) {
	candidates := map[int]netlink.Link{}
	if index, known := h.indexes.Load(own); known {
		candidates[0], _, err = nsHandle{route: h.route}.describeLink(linkRequest(index.(int)))
	} else {
		candidates, err = h.links()
	}
	for _, l := range candidates {
		if l != nil && l.Attrs().Alias == own.gen.Alias() {
			return l, nil
		}
	}
	return nil, err
}

// deleteLinks deletes host links together, as one device group: the kernel needs hardly
// longer for a group than for one link.
func (h *Host) deleteLinks(_ context.Context, links ...netlink.Link) error {
	began := time.Now()
	existed := false
	for _, l := range links {
		err := h.route.LinkSetGroup(l, endpoint.GoingGroup)
		if errors.Is(err, unix.ENODEV) {
			continue
		}
		if err != nil {
			return err
		}
		existed = true
	}
	req := linkMessage(unix.RTM_DELLINK, unix.NLM_F_ACK, 0)
	req.AddData(nl.NewRtAttr(unix.IFLA_GROUP, nl.Uint32Attr(endpoint.GoingGroup)))
	err := nsHandle{route: h.route}.unregister(req, links...)
	if err == nil && existed {
		h.drained.Store(&began)
	}
	return err
}

// Drained returns the start of the last deletion of a host link, or zero. All packets that were then within
// a hook of netfilter have left it: the kernel unlists a link, waits for an RCU grace period, and only
// then reports the deletion (net/core/dev.c, unregister_netdevice_many_notify).
func (h *Host) Drained() time.Time {
	if began := h.drained.Load(); began != nil {
		return *began
	}
	return time.Time{}
}

// unregister sends a request that deletes the links, and returns when the kernel reports that
// they are gone, with their names, routes and filters. The request itself goes on for about
// 20 ms, in which the kernel waits to free their memory (net/core/dev.c, netdev_run_todo).
func (s nsHandle) unregister(req *nl.NetlinkRequest, links ...netlink.Link) error {
	wait, err := s.beginUnregister(req, links...)
	if err != nil {
		return err
	}
	return wait()
}

// beginUnregister is the first half of unregister. The request needs no call of wait to end.
func (s nsHandle) beginUnregister(req *nl.NetlinkRequest, links ...netlink.Link) (wait func() error, _ error) {
	var reports *nlio.Reports
	var requests *nlio.Conn
	err := s.do(func() (err error) {
		if reports, err = nlio.Subscribe(nlio.Groups{Protocol: unix.NETLINK_ROUTE, Numbers: []uint32{unix.RTNLGRP_LINK}, Types: []uint16{unix.RTM_DELLINK}}); err != nil {
			return err
		}
		if requests, err = nlio.Route.Open(); err != nil {
			reports.Close()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() {
		defer reports.Close() // wakes the reader
		defer requests.Close()
		_, err := requests.Execute(req, 0)
		ended <- unless(unix.ENODEV, err)
	}()
	left := map[int32]bool{}
	for _, l := range links {
		left[int32(l.Attrs().Index)] = true
	}
	return func() error {
		err := reports.Until(func(_ uint16, data []byte) bool {
			// A bridge reports the loss of a port with the same type, but with its own family.
			if len(data) >= unix.SizeofIfInfomsg && nl.DeserializeIfInfomsg(data).Family == unix.AF_UNSPEC {
				delete(left, nl.DeserializeIfInfomsg(data).Index)
			}
			return len(left) == 0
		})
		if err != nil {
			return <-ended
		}
		return nil
	}, nil
}
