package wanted

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Stored is for all lists but that of a new network. Neither engine can change a network's options, and
// both pass a container's own options again at each start.
var Stored = allowlist.Options{Stored: true}

// CheckOptions is only for new options: an address that the host gets later must not stop a container.
func (m *Member) CheckOptions(
	o allowlist.Options, options map[string]string,
) (_ allowlist.Set, warnings []string, _ error) {
	in, unread, err := m.readOptions(o, options)
	warnings = append(in.Warnings, lists.StayClosed(in.Entries, in.Entries.Denials)...)
	if !m.HasList() && !m.Net.Internal && in.Entries.Denials.NameHost() {
		err = lists.ErrOpenHost
	}
	return in.Entries, warnings, errors.Join(unread, err, m.checkModes())
}

// CheckLimits fails if a container with only this member could not get its list.
func (m *Member) CheckLimits() (warnings []string, _ error) {
	r, err := rightsOf(m, []*Member{m})
	if err != nil {
		return nil, err
	}
	compiled := nodepolicy.Compile(endpoint.Endpoint{}, r.List)
	return compiled.Warnings, cmp.Or(compiled.CheckLimits(), allowlist.CheckHostPorts(compiled.Ports.Localhost))
}

// Rights are what one member may do.
type Rights struct {
	List       lists.List
	HostAccess endpoint.Access
	Warnings   []string
}

// RightsOf returns the rights of m without an operator's changes. m is one of all the members of its container.
//
// Any link may get the default route, so each link gets the lists of all.
// For the same reason one list also confines the container's links to ordinary networks.
func rightsOf(m *Member, all []*Member) (Rights, error) {
	r := Rights{HostAccess: endpoint.Deny}
	r.List.Container.Hosts = m.ExtraHosts
	hasWayOut := slices.ContainsFunc(all, func(other *Member) bool { return !other.Net.Internal })
	if hasWayOut && !m.Listed && !slices.ContainsFunc(all, (*Member).HasList) {
		if !m.Net.Internal {
			r.HostAccess = endpoint.Allow
		}
	} else {
		r.List.Mode = cmp.Or(containerMode(all), api.ListEnforce)
		r.List.Container.Neighbours = m.neighbours(all)
	}
	for _, other := range all {
		ofNetwork, errNetwork := r.read(other, other.Net.Options)
		own, errOwn := r.read(other, other.Options)
		if err := cmp.Or(errNetwork, errOwn); err != nil {
			return Rights{}, err
		}
		r.List.Entries = r.List.Entries.Plus(own)
		if !ofNetwork.IsZero() {
			name := cmp.Or(other.NetworkName, other.Network)
			r.List.Networks = append(r.List.Networks, lists.Part{Name: name, Entries: ofNetwork})
		}
	}
	return r, nil
}

// read returns the entries of some options, and notes their warnings.
func (r *Rights) read(m *Member, options map[string]string) (allowlist.Set, error) {
	in, unread, err := m.readOptions(Stored, options)
	r.Warnings = append(r.Warnings, in.Warnings...)
	if unread != nil { // after an error, a running container would keep its earlier rights
		r.Warnings = append(r.Warnings, fmt.Sprint("a list allows nothing: ", unread))
	}
	return in.Entries, err
}

// neighbours returns the rules for a member's siblings and published ports.
func (m *Member) neighbours(all []*Member) *lists.Document {
	rules := &lists.Document{Ingress: m.ingress()}
	for _, subnet := range m.Net.Subnets {
		siblings := []policy.Peer{{CIDR: subnet}}
		rules.Ingress = append(rules.Ingress, policy.GroupIngress{From: siblings, Protocol: policy.AnyProtocol})
		rules.Egress = append(rules.Egress, policy.GroupEgress{To: siblings, Protocol: policy.AnyProtocol})
	}
	// A call to a sibling's published port leaves by the default route, which any link may get. The isolation of
	// networks still closes all other ways from this link into these subnets.
	for _, subnet := range m.otherSubnets(all) {
		siblings := []policy.Peer{{CIDR: subnet}}
		rules.Egress = append(rules.Egress, policy.GroupEgress{To: siblings, Protocol: policy.AnyProtocol})
	}
	return rules
}

// otherSubnets returns those of the container's other networks, sorted. Internal networks take no part, because they
// have neither published ports nor a claim to the default route.
func (m *Member) otherSubnets(all []*Member) (subnets []netip.Prefix) {
	for _, other := range all {
		if other.ID != m.ID && !other.Net.Internal && !m.Net.Internal {
			subnets = append(subnets, other.Net.Subnets...)
		}
	}
	slices.SortFunc(subnets, netip.Prefix.Compare)
	return subnets
}
