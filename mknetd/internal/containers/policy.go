package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// stored is for all lists but that of a new network. Neither engine can change a network's options, and
// both pass a container's own options again at each start.
var stored = allowlist.Options{Stored: true}

// checkList refuses the list of a new network if no container could start with it.
func (s *Server) checkList(n network, gateways []netip.Addr) error {
	m := &member{Net: n}
	if err := s.checkOptions(m, allowlist.Options{}, n.Options, gateways...); err != nil {
		return err
	}
	warnings, err := m.checkLimits()
	for _, warning := range warnings {
		s.log.Warn("option allow of a new network may mislead", "warning", warning)
	}
	return err
}

// checkOptions is only for new options: an address that the host gets later must not stop a container.
// It logs its warnings, because an engine shows its user only errors.
func (s *Server) checkOptions(m *member, o allowlist.Options, options map[string]string, gateways ...netip.Addr) error {
	in, unread, err := m.readOptions(o, options)
	if err := errors.Join(unread, err, m.checkModes()); err != nil {
		return err
	}
	for _, warning := range append(in.Warnings, lists.StayClosed(in.Entries, in.Entries.Denials)...) {
		s.log.Warn("option allow may mislead", "warning", warning)
	}
	return nodepolicy.RefuseHost(in.Entries.Rules, gateways...)
}

// checkLimits fails if a container with only this member could not get its list.
func (m *member) checkLimits() (warnings []string, _ error) {
	r, err := rightsOf(m, []*member{m})
	if err != nil {
		return nil, err
	}
	compiled := nodepolicy.Compile(endpoint.Endpoint{}, r.list)
	return compiled.Warnings, cmp.Or(compiled.CheckLimits(), allowlist.CheckHostPorts(compiled.Ports.Localhost))
}

// rights are what one member may do.
type rights struct {
	list       lists.List
	hostAccess endpoint.Access
	warnings   []string
}

// rightsLocked returns the rights of a member that has no endpoint yet.
func (s *Server) rightsLocked(ctx context.Context, m *member, all []*member) (rights, error) {
	s.followLists(all)
	earlier, _ := s.loadListed(all) // a Join that fails must not confine the container, so nothing is saved yet
	m.enforced = earlier.enforces()
	joining := *m
	joining.Listed = len(earlier.Networks) > 0
	o, err := s.overrideLocked(ctx, all)
	if err != nil {
		return rights{}, err
	}
	return o.rightsOf(&joining, all)
}

// rightsOf returns the rights of m without an operator's changes. m is one of all the members of its container.
//
// Any link may get the default route, so each link gets the lists of all.
// For the same reason one list also confines the container's links to ordinary networks.
func rightsOf(m *member, all []*member) (rights, error) {
	r := rights{hostAccess: endpoint.Deny}
	r.list.Container.Hosts = m.ExtraHosts
	hasWayOut := slices.ContainsFunc(all, func(other *member) bool { return !other.Net.Internal })
	if hasWayOut && !m.Listed && !slices.ContainsFunc(all, (*member).hasList) {
		if !m.Net.Internal {
			r.hostAccess = endpoint.Allow
		}
		return r, nil
	}
	r.list.Mode = cmp.Or(containerMode(all), api.ListEnforce)
	r.list.Container.Neighbours = m.neighbours()
	for _, other := range all {
		ofNetwork, errNetwork := r.read(other, other.Net.Options)
		own, errOwn := r.read(other, other.Options)
		if err := cmp.Or(errNetwork, errOwn); err != nil {
			return rights{}, err
		}
		r.list.Entries = r.list.Entries.Plus(own)
		if !ofNetwork.IsZero() {
			name := cmp.Or(other.NetworkName, other.Network)
			r.list.Networks = append(r.list.Networks, lists.Part{Name: name, Entries: ofNetwork})
		}
	}
	return r, nil
}

// read returns the entries of some options, and notes their warnings.
func (r *rights) read(m *member, options map[string]string) (allowlist.Set, error) {
	in, unread, err := m.readOptions(stored, options)
	r.warnings = append(r.warnings, in.Warnings...)
	if unread != nil { // after an error, a running container would keep all that an earlier release has opened
		r.warnings = append(r.warnings, fmt.Sprint("a list allows nothing: ", unread))
	}
	return in.Entries, err
}

// neighbours returns the rules for a member's siblings and published ports.
func (m *member) neighbours() *lists.Document {
	rules := &lists.Document{Ingress: m.ingress()}
	for _, subnet := range m.Net.Subnets {
		siblings := []policy.Peer{{CIDR: subnet}}
		rules.Ingress = append(rules.Ingress, policy.GroupIngress{From: siblings, Protocol: policy.AnyProtocol})
		rules.Egress = append(rules.Egress, policy.GroupEgress{To: siblings, Protocol: policy.AnyProtocol})
	}
	return rules
}
