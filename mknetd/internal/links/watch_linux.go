package links

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
	"mknet/spec/endpoint"
)

const (
	// watchSettle is how long Watch collects changes before it reports them.
	watchSettle = 300 * time.Millisecond
	// watchAgain is the wait before a new subscription after an error.
	watchAgain = time.Second
	// watchBufferBytes is enough for a thousand messages.
	watchBufferBytes = 1 << 20
)

// Watch reports changes until ctx ends. It calls changed after links, addresses or
// routes of other programs have changed; then call Egress and Overlaps again. It calls
// own as soon as an endpoint's host link goes down, gets another MTU, group or IPv4
// sysctl, or loses an address, a route, a neighbour, a qdisc or a filter, and if its
// borrowed device loses a filter. If it loses messages, it calls broken, subscribes
// again, and calls changed.
func (h *Host) Watch(ctx context.Context, changed func(), own func(endpoint.Generation), broken func(error)) {
	keepWatching(ctx, broken, func() error { return h.watch(ctx, changed, own) })
}

// keepWatching calls watch again after each error, until ctx ends.
func keepWatching(ctx context.Context, broken func(error), watch func() error) {
	for {
		err := watch()
		if ctx.Err() != nil {
			return
		}
		broken(fmt.Errorf("watch the host: %w", err))
		select {
		case <-ctx.Done():
		case <-time.After(watchAgain):
		}
	}
}

// watch reads one subscription until an error.
func (h *Host) watch(ctx context.Context, changed func(), own func(endpoint.Generation)) error {
	socket, err := nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE,
		unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_NEIGH, unix.RTNLGRP_TC)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, socket.Close) // wakes the reader
	defer func() {
		if stop() {
			socket.Close()
		}
	}()
	if err := socket.SetReceiveBufferSize(watchBufferBytes, true); err != nil {
		return fmt.Errorf("enlarge the buffer: %w", err)
	}
	if err := netns.KeepOnly(socket, judged...); err != nil {
		return err
	}
	links, err := h.links() // after subscribing, so that no link is missed
	if err != nil {
		return err
	}
	endpoints, others := map[int]watched{}, &sync.Map{}
	for index, l := range links {
		if gen, ours := markOf(l); ours {
			endpoints[index] = watched{gen, l.Attrs().MTU, l.Attrs().Group, true}
			h.indexes.Store(ownLink{gen, l.Attrs().Name}, index)
		} else {
			others.Store(index, true)
		}
	}
	h.foreign.Store(others)
	defer h.foreign.Store(nil)
	var reporting atomic.Bool
	report := func() {
		if reporting.CompareAndSwap(false, true) {
			time.AfterFunc(watchSettle, func() {
				reporting.Store(false)
				changed()
			})
		}
	}
	report() // report changes from before the subscription too
	for {
		messages, _, err := socket.Receive()
		if err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
		for _, m := range messages {
			foreign, loser := judge(m.Header.Type, m.Data, endpoints)
			if foreign {
				noteForeign(others, m.Header.Type, m.Data)
				report()
			}
			if !loser.IsZero() {
				own(loser)
			}
			for _, gen := range h.opened(m.Header.Type, m.Data) {
				own(gen)
			}
		}
	}
}

// watched is an endpoint's host link, as the kernel last reported it.
type watched struct {
	gen      endpoint.Generation
	mtuBytes int
	group    uint32
	made     bool // it has been up; before that, each change is a step of its ADD
}

// judged are the types of messages that judge reads.
var judged = []uint16{
	unix.RTM_NEWLINK, unix.RTM_DELLINK, unix.RTM_NEWADDR, unix.RTM_DELADDR, unix.RTM_NEWROUTE, unix.RTM_DELROUTE,
	unix.RTM_DELRULE, unix.RTM_NEWNETCONF, unix.RTM_DELNEIGH, unix.RTM_DELQDISC, unix.RTM_DELTFILTER,
}

// judge returns foreign if a message is not about an endpoint. loser is the endpoint
// that has lost something, if any. endpoints has the endpoints by the index of their
// host link; judge updates it.
func judge(kind uint16, data []byte, endpoints map[int]watched) (foreign bool, loser endpoint.Generation) {
	var index int
	switch kind {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		l := parseReport(data)
		if l == nil {
			return true, loser
		}
		a := l.Attrs()
		gen, ours := markOf(l)
		if !ours && a.Group&endpoint.AnyGroupMask != endpoint.AnyGroup { // a new link of ours gets its group before its alias
			return true, loser
		}
		before, up := endpoints[a.Index], a.RawFlags&unix.IFF_UP != 0
		now := watched{gen, a.MTU, a.Group, before.made || up}
		endpoints[a.Index] = now
		if kind == unix.RTM_DELLINK {
			delete(endpoints, a.Index)
		} else if !before.made || up && now == before {
			return false, loser
		}
		return false, gen
	case unix.RTM_NEWADDR, unix.RTM_DELADDR:
		index = int(nl.DeserializeIfAddrmsg(data).Index)
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		index = routeIndex(data)
	case unix.RTM_DELRULE: // systemd-networkd deletes ours when it starts
		return true, loser
	case unix.RTM_NEWNETCONF:
		index := netconfIndex(data)
		return index == allLinks, endpoints[index].gen
	case unix.RTM_DELNEIGH, unix.RTM_DELQDISC, unix.RTM_DELTFILTER: // ndmsg and tcmsg have the index at the same place
		return false, endpoints[int(binary.NativeEndian.Uint32(data[4:]))].gen
	default:
		return false, loser
	}
	link, known := endpoints[index]
	if kind == unix.RTM_DELADDR || kind == unix.RTM_DELROUTE {
		loser = link.gen
	}
	return !known, loser
}

// allLinks is the index for a change of ip_forward (linux/netconf.h: NETCONFA_IFINDEX_ALL).
const allLinks = -1

func netconfIndex(data []byte) int {
	const header, ifindex = 4, 1 // struct netconfmsg, aligned; NETCONFA_IFINDEX
	if value := attribute(data[header:], ifindex); len(value) == 4 {
		return int(int32(binary.NativeEndian.Uint32(value)))
	}
	return 0
}

func routeIndex(data []byte) int {
	attrs, _ := nl.ParseRouteAttr(data[unix.SizeofRtMsg:])
	for _, a := range attrs {
		if a.Attr.Type == unix.RTA_OIF {
			return int(nl.NativeEndian().Uint32(a.Value))
		}
	}
	return 0
}

// links returns all host links by index.
func (h *Host) links() (map[int]netlink.Link, error) {
	list, err := netns.Dump(h.route.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	links := map[int]netlink.Link{}
	for _, l := range list {
		links[l.Attrs().Index] = l
	}
	return links, nil
}
