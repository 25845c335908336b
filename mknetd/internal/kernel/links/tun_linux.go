package links

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/crash"
	"mknet/internal/linux/netns"
	"mknet/internal/linux/tunqueue"
	"mknet/shim/tun"
	"mknet/spec/endpoint"
)

var (
	tunRemoved    = crash.New("links.tun-removed")
	tunObjectMade = crash.New("links.tun-object-made")
)

func ensureTun(o *Object, s nsHandle, _ netlink.Link) error {
	return ensureTuntap(o, s, true, func(mark func() error) error { return tun.Create(o.Link, mark) })
}

// ensureTuntap creates a TUN or TAP with its alias. create must call mark before it makes the device persistent.
func ensureTuntap(o *Object, s nsHandle, multiQueue bool, create func(mark func() error) error) error {
	l, err := s.find(o.Link) // also by alternative names
	switch {
	case err != nil:
		return err
	case l != nil && l.Attrs().Name == o.Link && o.ours(l):
		return nil
	case l != nil:
		return fmt.Errorf("%w: %w", ErrExists, foreignLink(l))
	}
	var unmarked error
	err = s.do(func() error {
		return create(func() error {
			unmarked = o.markTun(s, multiQueue)
			return unmarked
		})
	})
	if unmarked == nil && (errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EEXIST)) {
		return fmt.Errorf("%w: %w: %w", ErrExists, ErrForeign, err)
	}
	return err
}

func (o *Object) markTun(s nsHandle, multiQueue bool) error {
	l, err := s.link(o.Link)
	if err != nil {
		return err
	}
	if l == nil {
		return errors.New("vanished while it was made")
	}
	if err := o.setMark(s, l); err != nil {
		return err
	}
	if err := s.route.LinkSetMTU(l, o.MTUBytes); err != nil {
		return fmt.Errorf("set mtu %d: %w", o.MTUBytes, err)
	}
	if !multiQueue {
		return nil
	}
	return tunqueue.Configure(s.route, l, tunqueue.ForForwarding)
}

func checkTun(o *Object, s nsHandle, _ netlink.Link) ([]problem, error) {
	problems, err := checkDevice(o, s, "tuntap")
	if err != nil || problems != nil {
		return problems, err
	}
	l, err := o.device(s)
	if err != nil {
		return nil, err
	}
	if t, ok := l.(*netlink.Tuntap); ok {
		if t.Mode != netlink.TUNTAP_MODE_TUN || t.Flags&netlink.TUNTAP_MULTI_QUEUE == 0 {
			problems = append(problems, problem{endpoint.Differs, "is not a multi-queue TUN"})
		}
		if t.NonPersist {
			problems = append(problems, problem{endpoint.Differs, "is not persistent"})
		}
	}
	return problems, nil
}

func (h *Host) tun(ep endpoint.Endpoint, ns *netns.Namespace, k *kind) *Object {
	return h.objects(ep, ns, []Step{{Kind: k, Where: endpoint.InNamespace, Link: ep.IfName}})[0]
}

// OpenQueues attaches n queues to the endpoint's TUN and returns all or none, index 0
// first. Packets begin with a virtio-net header.
func (h *Host) OpenQueues(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace, n int) (files []*os.File, err error) {
	o := h.tun(ep, ns, tunKind)
	err = o.run(ctx, func(s nsHandle) error {
		if _, err := o.required(s); err != nil {
			return err
		}
		var queues []*tun.Queue
		if err := s.do(func() (err error) { queues, err = tun.Open(o.Link, n, true); return err }); err != nil {
			return err
		}
		// If the device was deleted meanwhile, the kernel has created a new one without
		// our alias.
		clear(o.found)
		if _, err := o.required(s); err != nil {
			return errors.Join(err, tun.CloseAll(queues))
		}
		for _, q := range queues {
			files = append(files, q.File())
		}
		return nil
	})
	return files, err
}

// HasTun returns true if the endpoint's TUN exists and is ours.
func (h *Host) HasTun(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) (found bool, err error) {
	o := h.tun(ep, ns, tunKind)
	err = o.run(ctx, func(s nsHandle) error {
		l, err := o.device(s)
		found = l != nil
		return err
	})
	return found, err
}

// HasOpenQueue returns true if a process has a queue of the endpoint's TUN. A missing TUN has none.
func (h *Host) HasOpenQueue(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) (open bool, err error) {
	o := h.tun(ep, ns, tunKind)
	err = o.run(ctx, func(s nsHandle) error {
		l, err := o.device(s)
		open = hasOpenQueue(l)
		return err
	})
	return open, err
}

func hasOpenQueue(l netlink.Link) bool {
	t, ok := l.(*netlink.Tuntap)
	return ok && t.Queues+t.DisabledQueues > 0
}

// RecreateTun deletes the endpoint's TUN, if it exists, and makes a new one with its
// routes and settings. Descriptors of the old TUN stop working in all processes.
func (h *Host) RecreateTun(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	if err := h.tun(ep, ns, upKind).Remove(ctx); err != nil { // upKind's Remove deletes the device
		return fmt.Errorf("tun %s: %w", ep.IfName, err)
	}
	tunRemoved.Here()
	for _, o := range append(h.Devices(ep, ns), h.Live(ep, ns)...) {
		if o.Where != endpoint.InNamespace {
			continue // the TUN has no objects on the host
		}
		if err := o.Ensure(ctx); err != nil {
			return fmt.Errorf("%s %s: %w", o.Kind.Name, o.Name(), err)
		}
		tunObjectMade.At(o.Kind.Name)
	}
	return nil
}
