package trace

// This file finds the drops that the kernel's trace does not show, or shows at the wrong rule: those by routes and TTL.

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/text/quote"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// blameRouting adds or corrects the hop that drops the packet or its answer, if a route or the TTL is the cause.
// Two rules of mknet only carry out a route lookup, so the route replaces them.
func (w *way) blameRouting(answer bool) {
	l := w.leg(answer)
	var route *hop
	drop := w.dropIndex(answer)
	switch {
	case drop < 0 && l.progress == routing, drop >= 0 && inPolicyTable(w.hops[drop]) && w.hops[drop].Chain == "no-route":
		route = l.missingRoute()
	case drop >= 0 && isOwn(w.hops[drop]) && w.hops[drop].Chain == "MKNET-PRE" && (answer || w.sender != nil):
		route = l.missingRouteBack()
	}
	if route != nil {
		if drop >= 0 {
			w.hops = slices.Delete(w.hops, drop, drop+1)
		}
		route.Answer = answer
		w.add(*route)
		return
	}
	for i, h := range slices.Backward(w.hops) {
		if drop < 0 && h.Answer == answer && h.Action == "ttl" && w.ttlExpires(answer) {
			w.hops[i].Outcome = api.Dropped
			w.hops[i].Reason = api.TTLExpires
			return
		}
	}
}

// missingRoute asks the kernel for the route of a packet that has ended at the route lookup. If
// the kernel has none, it returns a hop that says so.
func (l *leg) missingRoute() *hop {
	link, err := netlink.LinkByIndex(l.link)
	if err != nil { // a packet of the host has no such link, and had its route before
		return nil
	}
	options := &netlink.RouteGetOptions{IifIndex: l.link, SrcAddr: l.from.AsSlice(), Mark: l.mark}
	_, err = netlink.RouteGetWithOptions(l.to.Addr().AsSlice(), options)
	// The errors of ip_route_input_slow, and of the routes unreachable, prohibit and blackhole.
	noRoute := []error{unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES, unix.EINVAL, unix.EXDEV}
	if !slices.ContainsFunc(noRoute, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	return &hop{
		Outcome: api.Dropped,
		Kind:    api.HopRoute,
		Reason:  api.NoRoute,
		Object:  "route",
		Why: fmt.Sprintf("the kernel has no route to %s for packets from %s on %s (%v)",
			l.to.Addr(), l.from, quote.Word(link.Attrs().Name), err),
		Inspect: fmt.Sprintf("ip route get %s from %s iif %s mark %#x", l.to.Addr(), l.from, link.Attrs().Name, l.mark),
	}
}

// missingRouteBack returns the hop for a packet that has failed the reverse path filter. It returns nil unless the
// packet came by an endpoint's link: eBPF has checked the source there, so it is not forged.
func (l *leg) missingRouteBack() *hop {
	link, err := netlink.LinkByIndex(l.link)
	if err != nil || link.Attrs().Group&endpoint.AnyGroupMask != endpoint.AnyGroup {
		return nil
	}
	return &hop{
		Outcome: api.Dropped,
		Kind:    api.HopRoute,
		Reason:  api.NoRouteBack,
		Object:  "route",
		Why: fmt.Sprintf("the kernel has no route back to %s by %s, so it fails the reverse path filter",
			l.from, quote.Word(link.Attrs().Name)),
		Inspect: fmt.Sprintf("ip -%d rule; ip route get %s", endpoint.FamilyOf(l.from), l.from),
	}
}

// ttlExpires reports whether the packet or its answer has a TTL below 2 and needs a router: this host, a gateway, or
// the namespace of a child.
func (w *way) ttlExpires(answer bool) bool {
	l := w.leg(answer)
	hasArrived := !answer && w.inject == nil && w.answer.progress > unseen // the probe makes its own reply
	if l.ttl > 1 || l.progress < routing || l.toHost || hasArrived {
		return false
	}
	toChild := answer && w.sender != nil && w.sender.Mode.IsChild() // the route of a stand-in has no gateway
	return l.progress == routing || toChild || hasGateway(l.to.Addr())
}

// hasGateway reports whether the host reaches an address through a router.
func hasGateway(a netip.Addr) bool {
	routes, _ := netlink.RouteGet(a.AsSlice()) // each error means that there is none
	if len(routes) == 0 {
		return false
	}
	gateway, _ := netip.AddrFromSlice(routes[0].Gw)
	return routes[0].Via != nil || (gateway.IsValid() && gateway.Unmap() != a)
}
