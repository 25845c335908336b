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
	"mknet/mknetd/internal/kernel/links"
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
		route = l.missingRoute(w.number())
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

// missingRoute returns the hop for a packet that has ended at the route lookup, or nil if the kernel has a route.
func (l *leg) missingRoute(protocol uint8) *hop {
	link, err := netlink.LinkByIndex(l.link)
	if err != nil { // a packet of the host has no such link, and had its route before
		return nil
	}
	name := link.Attrs().Name
	h := &hop{
		Outcome: api.Dropped,
		Kind:    api.HopRoute,
		Reason:  api.NoRoute,
		Object:  "route",
		Why: fmt.Sprintf("the kernel has no route to %s for packets from %s on %s",
			l.to.Addr(), l.from, quote.Word(name)),
		Inspect: fmt.Sprintf("ip route get %s from %s iif %s mark %#x", l.to.Addr(), l.from, name, l.mark),
	}
	if d := l.detour(name, protocol); d.Rejects() {
		return withDetour(h, d)
	}
	options := &netlink.RouteGetOptions{IifIndex: l.link, SrcAddr: l.from.AsSlice(), Mark: l.mark}
	_, err = netlink.RouteGetWithOptions(l.to.Addr().AsSlice(), options)
	// The errors of ip_route_input_slow, and of the routes unreachable, prohibit and blackhole.
	noRoute := []error{unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES, unix.EINVAL, unix.EXDEV}
	if !slices.ContainsFunc(noRoute, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	if d := l.rpFilterDetour(); d.Rejects() {
		h.Why += ", because rp_filter finds no route back"
		return withDetour(h, d)
	}
	h.Why += fmt.Sprintf(" (%v)", err)
	return h
}

// rpFilterDetour repeats the source validation of IPv4, which looks up a reply as if it came by the outgoing link.
func (l *leg) rpFilterDetour() *links.Detour {
	routes, _ := netlink.RouteGet(l.to.Addr().AsSlice()) // each error means that there is none
	if len(routes) == 0 || l.from.Is6() {
		return nil
	}
	out, err := netlink.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return nil
	}
	return l.detourBack(out.Attrs().Name)
}

// missingRouteBack returns the hop for a packet that has failed the reverse path filter. It returns nil unless the
// packet came by an endpoint's link: eBPF has checked the source there, so it is not forged.
func (l *leg) missingRouteBack() *hop {
	link, err := netlink.LinkByIndex(l.link)
	if err != nil || link.Attrs().Group&endpoint.AnyGroupMask != endpoint.AnyGroup {
		return nil
	}
	h := &hop{
		Outcome: api.Dropped,
		Kind:    api.HopRoute,
		Reason:  api.NoRouteBack,
		Object:  "route",
		Why: fmt.Sprintf("the kernel has no route back to %s by %s, so it fails the reverse path filter",
			l.from, quote.Word(link.Attrs().Name)),
		Inspect: fmt.Sprintf("ip -%d rule; ip route get %s", endpoint.FamilyOf(l.from), l.from),
	}
	if d := l.detourBack("lo"); d != nil && d.HidesEndpoint {
		return withDetour(h, d)
	}
	return h
}

// blameLocalRoute adds a hop if a route has given the host a packet for another machine, and no rule has diverted it.
// A tproxy statement of nftables does not match while its proxy is down, so the kernel's trace never shows it.
func (w *way) blameLocalRoute() {
	l := &w.packet
	if !l.toHost || slices.ContainsFunc(w.hops, w.diverts) || isLocal(l.to.Addr()) {
		return
	}
	link, err := netlink.LinkByIndex(l.link)
	if err != nil {
		return
	}
	if d := l.detour(link.Attrs().Name, w.number()); d != nil && d.Type == unix.RTN_LOCAL {
		w.add(*withDetour(&hop{
			Outcome: api.Passes,
			Kind:    api.HopRoute,
			Reason:  api.Diverted,
			Object:  "route",
			Why:     fmt.Sprintf("the host takes the packet (mark %#x), but no tproxy rule has matched", l.mark),
		}, d))
	}
}

func (l *leg) detour(link string, protocol uint8) *links.Detour {
	return links.FindDetour(links.RouteQuery{From: l.from, To: l.to, Protocol: protocol, Link: link, Mark: l.mark})
}

// detourBack is detour with the addresses swapped.
func (l *leg) detourBack(link string) *links.Detour {
	return links.FindDetour(links.RouteQuery{From: l.to.Addr(), To: netip.AddrPortFrom(l.from, 0), Link: link})
}

// withDetour names the foreign routing rule or route in a hop.
func withDetour(h *hop, d *links.Detour) *hop {
	h.Rule = d.Name
	h.Why += ": " + d.Name
	h.Inspect = d.Inspect
	return h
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
