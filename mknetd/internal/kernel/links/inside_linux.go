package links

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/netns"
	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// After ADD the inside of a pod's namespace belongs to its owner: gVisor takes the address
// away, a VPN replaces routes, the plugin tuning sets MAC address and MTU. This file only
// reads there.

// Promised returns the objects inside a pod that CNI's CHECK asks for: the interface, the
// address and the routes of the result, and the bandwidth limit.
func (h *Host) Promised(ep endpoint.Endpoint, ns *netns.Namespace) []*Object {
	p := PlanFor(ep)
	return h.objects(ep, ns, slices.DeleteFunc(append(p.Devices, p.Live...), func(s Step) bool {
		promised := s.InResult || slices.Contains([]*kind{peerKind, upKind, addressKind, qdiscKind}, s.Kind)
		return s.Where != inNS || !promised
	}))
}

func (o *Object) inPod() bool { return o.ep.Mode.IsPod() && o.Where == inNS }

// checkPodRoute accepts every table, metric and MTU, because later plugins such as sbr
// change them.
func checkPodRoute(o *Object, s nsHandle, link netlink.Link) ([]problem, error) {
	routes, err := s.table(unix.RT_TABLE_UNSPEC)
	if err != nil || slices.ContainsFunc(routes, func(r netlink.Route) bool {
		// IPv6 joins the routes of several interfaces if they have one metric.
		hops := append(r.MultiPath, &netlink.NexthopInfo{LinkIndex: r.LinkIndex, Gw: r.Gw})
		return ipnet.Prefix(r.Dst) == o.Prefix && slices.ContainsFunc(hops, func(hop *netlink.NexthopInfo) bool {
			return addrOf(hop.Gw) == o.Via && hop.LinkIndex == link.Attrs().Index
		})
	}) {
		return nil, err
	}
	return missingObject(), nil
}

// HasDefaultRoute reports whether the main table of a namespace has a default route.
func (h *Host) HasDefaultRoute(ns *netns.Namespace, f endpoint.Family) (bool, error) {
	_, routed, err := h.at(inNS, ns).tables()
	return routed[f], err
}

// PodMAC returns the MAC address at which the pod receives now. It is zero if the veth
// pair is gone. It needs no open namespace.
func (h *Host) PodMAC(ep endpoint.Endpoint) (endpoint.MAC, error) {
	outer, err := HostLink(h.route.Handle, ep)
	if err != nil || outer == nil {
		return endpoint.MAC{}, err
	}
	nsid := outer.Attrs().NetNsID
	inner, err := linksIn(nsid, outer.Attrs().ParentIndex)
	if errors.Is(err, unix.ENODEV) || errors.Is(err, unix.EINVAL) { // the kernel is deleting the namespace
		return endpoint.MAC{}, nil
	}
	if err != nil {
		return endpoint.MAC{}, err
	}
	// Runtimes for VMs hand the address of the result to their guest, behind a bridge or a
	// macvtap, and give the veth a random one.
	if macOf(inner[0]) == ep.PodMAC() || inner[0].Attrs().MasterIndex != 0 {
		return ep.PodMAC(), nil
	}
	all, err := nldump.Retry(func() ([]netlink.Link, error) { return linksIn(nsid, 0) })
	if err != nil || slices.ContainsFunc(all, func(l netlink.Link) bool { return macOf(l) == ep.PodMAC() }) {
		return ep.PodMAC(), err
	}
	return macOf(inner[0]), nil
}

func macOf(l netlink.Link) endpoint.MAC { return endpoint.MAC(padded(l.Attrs().HardwareAddr)) }

// linksIn returns a link of the namespace with this ID (ip netns list-id), or all links if
// index is 0.
func linksIn(nsid, index int) (list []netlink.Link, err error) {
	req := linkRequest(index)
	if index == 0 {
		req.Flags |= unix.NLM_F_DUMP
	}
	req.AddData(nl.NewRtAttr(unix.IFLA_TARGET_NETNSID, nl.Uint32Attr(uint32(nsid))))
	replies, err := nlio.Route.Execute(req, unix.RTM_NEWLINK)
	if err != nil {
		return nil, fmt.Errorf("read the pod's interface: %w", err)
	}
	for _, reply := range replies {
		l, err := netlink.LinkDeserialize(nil, reply)
		if err != nil {
			return nil, fmt.Errorf("read the pod's interface: %w", err)
		}
		list = append(list, l)
	}
	return list, nil
}

// WatchInside calls seen if one of our links changes in any namespace, until ctx ends. A pod
// can forge such a report, so ask PodMAC. The socket is not that of Watch, because a pod
// can also flood it. It calls foreign if another link changes while it is up, or goes down.
func (h *Host) WatchInside(ctx context.Context, seen func(endpoint.Generation, endpoint.MAC), foreign func(), broken func(error)) {
	groups := nlio.Groups{
		Protocol: unix.NETLINK_ROUTE, Numbers: []uint32{unix.RTNLGRP_LINK}, Types: []uint16{unix.RTM_NEWLINK},
		BufferBytes: watchBufferBytes, Everywhere: true, // reconcile finds lost changes
	}
	follow(ctx, groups, broken, func(r *nlio.Reports) error {
		return r.Until(func(_ uint16, data []byte) bool {
			if l := parseReport(data); l != nil {
				if gen, ours := markOf(l); ours {
					seen(gen, macOf(l))
				} else if isUp(l) || wentDown(nl.DeserializeIfInfomsg(data)) {
					foreign()
				}
			}
			return false
		})
	})
}
