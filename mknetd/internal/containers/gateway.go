package containers

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"mknet/spec/endpoint"
)

// router moves a container's default route between its links.
type router interface {
	RouteBySource(context.Context, endpoint.Endpoint) error
	TakeDefaultRoute(context.Context, endpoint.Endpoint, endpoint.Family) error
	YieldDefaultRoute(context.Context, endpoint.Endpoint, endpoint.Family) error
}

// routing decides which link of a container has the default route.
type routing struct {
	GatewayPriority int `json:",omitempty"` // the highest wins

	// Bridge names a network of another driver that has a gateway, and Bridge6 one with an IPv6 gateway.
	// dockerd cannot start the container if it finds a default route in the place of theirs.
	Bridge, Bridge6 string `json:",omitempty"`

	hasOuterNetwork bool // a mknet network of the container is not internal; it may join later
}

// outranks reports whether m has a better claim to the default route. An internal bridge has no
// gateway, so no priority helps an internal network.
func (m *member) outranks(other *member) bool {
	if m.Net.Internal != other.Net.Internal {
		return other.Net.Internal
	}
	if m.GatewayPriority != other.GatewayPriority {
		return m.GatewayPriority > other.GatewayPriority
	}
	// Both families should leave by one link, because an answer opens addresses only on the link of its query.
	return m.IPAM6 != nil && other.IPAM6 == nil
}

func (m *member) mayRoute(f endpoint.Family) bool {
	if f == endpoint.IPv6 {
		return m.IPAM6 != nil && m.Bridge6 == ""
	}
	return m.Bridge == ""
}

// routeDefault gives the default routes to the best member of a container. Call choosePublisher first.
func (s *Server) routeDefault(ctx context.Context, all []*member) error {
	if slices.ContainsFunc(all, func(m *member) bool { return m.Arriving }) {
		return nil
	}
	for _, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		if err := s.routeFamily(ctx, all, f); err != nil {
			return fmt.Errorf("move the default route of %s: %w", f, err)
		}
	}
	return s.routeReplies(ctx, all)
}

// routeReplies is for clients of a published port in the container's other networks. The main table would
// answer them by that network's link, where the host drops the reply as forged.
func (s *Server) routeReplies(ctx context.Context, all []*member) error {
	publisher := publisherOf(all)
	if publisher == nil || len(all) == 1 {
		return nil
	}
	ep, err := s.endpointOf(publisher)
	if err != nil || ep.RouteTable != 0 {
		return err
	}
	return s.engine.RouteBySource(ctx, ep)
}

func (s *Server) routeFamily(ctx context.Context, all []*member, f endpoint.Family) error {
	holder := s.routeHolder(all, f)
	// Among equals the first one wins. This order keeps the ports and both families on one link,
	// also after a DEL has passed each route to the oldest link of its family.
	preferred := []*member{publisherOf(all), s.routeHolder(all, endpoint.IPv4), holder}
	var best *member
	for _, m := range slices.Concat(preferred, all) {
		if m != nil && m.mayRoute(f) && (best == nil || m.outranks(best)) {
			best = m
		}
	}
	if best == holder {
		return nil
	}
	if holder != nil {
		ep, err := s.endpointOf(holder)
		if err == nil {
			err = s.engine.YieldDefaultRoute(ctx, ep, f)
		}
		if err != nil || best == nil {
			return err
		}
	}
	ep, err := s.endpointOf(best)
	if err != nil {
		return err
	}
	return s.engine.TakeDefaultRoute(ctx, ep, f)
}

// routeHolder returns the member with the default route, or nil.
func (s *Server) routeHolder(all []*member, f endpoint.Family) *member {
	for _, m := range all {
		if ep, err := s.endpointOf(m); err == nil && ep.IP(f).MainDefault {
			return m
		}
	}
	return nil
}

// refuseBridge is for a new member with a policy. It returns an error if another driver has a default
// route in the container, or is about to get one.
func (s *Server) refuseBridge(m *member, all []*member) error {
	if m.hasOuterNetwork && !slices.ContainsFunc(all, (*member).isListed) { // that network will open the container
		return nil
	}
	which := "a network"
	if name := cmp.Or(m.Bridge, m.Bridge6); name != "" {
		which = fmt.Sprintf("the network %q", name)
	} else if s.routeHolder(all, endpoint.IPv4) != nil {
		return nil
	}
	return fmt.Errorf("the container has %s of another driver, which would lead around the list: "+
		"give it only networks of mknet. If it needs that network, as for a shared proxy, "+
		"make it again with the driver mknet and without a list", which)
}
