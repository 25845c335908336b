package wanted

import (
	"cmp"
	"fmt"
	"slices"

	"mknet/spec/endpoint"
)

// routing decides which link of a container has the default route.
type routing struct {
	GatewayPriority int `json:",omitempty"` // the highest wins

	// Bridge names a network of another driver that has a gateway, and Bridge6 one with an IPv6 gateway.
	// dockerd cannot start the container if it finds a default route in the place of theirs.
	Bridge, Bridge6 string `json:",omitempty"`

	InnerBridge string `json:"-"` // a network of another driver without a gateway; it still leads to the host

	HasOuterNetwork bool `json:"-"` // a mknet network of the container is not internal, and has not joined yet

	// JoinedWith is equal for the members that an engine connects in one step, as at the container's start. Their
	// order is random. It is empty if that is unknown.
	JoinedWith string `json:"-"`
}

// outranks reports whether m has a better claim to the default route. An internal bridge has no
// gateway, so no priority helps an internal network.
func (m *Member) outranks(other *Member) bool {
	if m.Net.Internal != other.Net.Internal {
		return other.Net.Internal
	}
	if m.GatewayPriority != other.GatewayPriority {
		return m.GatewayPriority > other.GatewayPriority
	}
	// Both families should leave by one link, because an answer opens addresses only on the link of its query.
	if (m.IPAM6 == nil) != (other.IPAM6 == nil) {
		return m.IPAM6 != nil
	}
	// Docker's bridges break each tie by name (moby, libnetwork: Endpoint.Less). Here a later link wins none, because
	// the running container would lose the addresses that its lookups have opened.
	joinedTogether := m.JoinedWith != "" && m.JoinedWith == other.JoinedWith
	return joinedTogether && m.NetworkName < other.NetworkName
}

func (m *Member) mayRoute(f endpoint.Family) bool {
	if f == endpoint.IPv6 {
		return m.IPAM6 != nil && m.Bridge6 == ""
	}
	return m.Bridge == ""
}

// bestRouter returns the member for the default route, or nil. Among equals the first one wins.
func bestRouter(candidates []*Member, f endpoint.Family) (best *Member) {
	for _, m := range candidates {
		if m != nil && m.mayRoute(f) && (best == nil || m.outranks(best)) {
			best = m
		}
	}
	return best
}

// AwaitsOuterNetwork is true for a starting container that is confined only because its internal network has joined
// first. Its other network will open it.
func AwaitsOuterNetwork(all []*Member) bool {
	awaits := slices.ContainsFunc(all, func(m *Member) bool { return m.HasOuterNetwork })
	return awaits && !slices.ContainsFunc(all, (*Member).isListed)
}

// NoteOuterNetwork ends that wait, if one of the members is not internal.
func NoteOuterNetwork(all []*Member) {
	if slices.ContainsFunc(all, func(m *Member) bool { return !m.Net.Internal }) {
		for _, m := range all {
			m.HasOuterNetwork = false
		}
	}
}

// RefuseBridge is for a new member with a policy. It returns an error if the engine has named a network of
// another driver, or if such a network has the default route. hasDefaultRoute: one of all has that route.
func (m *Member) RefuseBridge(all []*Member, hasDefaultRoute bool) error {
	if AwaitsOuterNetwork(all) {
		return nil
	}
	which := "a network"
	if name := cmp.Or(m.Bridge, m.Bridge6, m.InnerBridge); name != "" {
		which = fmt.Sprintf("the network %q", name)
	} else if hasDefaultRoute {
		return nil
	}
	return fmt.Errorf("the container has %s of another driver, which would lead around the list: "+
		"give it only networks of mknet. If it needs that network, as for a reverse proxy, "+
		"make it again with the driver mknet and without a list", which)
}
