package trace

import (
	"net/netip"
	"slices"
	"strconv"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// end is one end of a flow.
type end struct {
	addr netip.Addr
	port uint16             // 0: none given
	ep   *endpoint.Endpoint // nil: not an endpoint's address
}

// endOf reads the address or name of an endpoint, such as "10.66.0.2", "[fd00::2]:80" or
// "shop/db:80". A name stands for the endpoint's address in family f.
func endOf(text string, f endpoint.Family, all []endpoint.Endpoint) (end, error) {
	name, digits, hasPort := api.CutPort(text)
	port, err := strconv.ParseUint(digits, 10, 16)
	addr, noAddr := netip.ParseAddr(name)
	if name == "" || hasPort && (err != nil || port == 0) || addr.IsUnspecified() || addr.Zone() != "" || addr.Is4In6() {
		return end{}, api.Errorf(api.InvalidArgument, "%q: must be an address or an endpoint, alone or with a port from 1 to 65535, such as web:80 or [2001:db8::1]:80", text)
	}
	if noAddr == nil {
		if endpoint.FamilyOf(addr) != f {
			return end{}, api.Errorf(api.InvalidArgument, "%q: is no %s address: both ends must have one family", text, f)
		}
		name = addr.String()
	}
	switch found := endpoint.Find(all, name); {
	case len(found) > 1:
		return end{}, api.Errorf(api.InvalidArgument, "%q: means %d endpoints, among them %s with %s and %s with %s: give the address or network/container/interface",
			text, len(found), found[0].Attachment, found[0].Address, found[1].Attachment, found[1].Address)
	case len(found) == 1 && f == endpoint.IPv6 && !found[0].DualStack():
		return end{}, api.Errorf(api.FailedPrecondition, "%q: has no IPv6 address. An endpoint gets one at its start, if its pool has an IPv6 prefix", text)
	case len(found) == 1:
		return end{addr: found[0].IP(f).Address, port: uint16(port), ep: &found[0]}, nil
	case noAddr == nil:
		return end{addr: addr, port: uint16(port)}, nil
	}
	return end{}, api.Errorf(api.NotFound, "%q: is no address and no endpoint", text)
}

// withOneLink chooses for a name whose container has several networks, and leaves out its other
// endpoints. A packet takes the subnet that it shares with its peer, or else the default route.
func withOneLink(all []endpoint.Endpoint, text, peerText string) []endpoint.Endpoint {
	name, _, _ := api.CutPort(text)
	peer, _, _ := api.CutPort(peerText)
	own, peers := endpoint.Find(all, name), endpoint.Find(all, peer)
	inside := func(ep endpoint.Endpoint) bool { return ep.Mode.IsPod() && ep.Namespace.Same(own[0].Namespace) }
	if len(own) < 2 || slices.ContainsFunc(peers, inside) || slices.ContainsFunc(own, func(ep endpoint.Endpoint) bool { return !inside(ep) }) {
		return all
	}
	near := slices.DeleteFunc(slices.Clone(own), func(ep endpoint.Endpoint) bool {
		return !slices.ContainsFunc(peers, func(p endpoint.Endpoint) bool { return p.Subnet == ep.Subnet })
	})
	if len(near) == 0 {
		near = own
	}
	chosen := slices.IndexFunc(near, func(ep endpoint.Endpoint) bool { return ep.MainDefault || len(near) == 1 })
	return slices.DeleteFunc(slices.Clone(all), func(ep endpoint.Endpoint) bool {
		return chosen >= 0 && inside(ep) && ep.Generation != near[chosen].Generation
	})
}
