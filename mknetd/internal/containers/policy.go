package containers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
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
	r, err := checkedRights(m)
	for _, warning := range r.warnings {
		s.log.Warn("option allow of a new network may mislead", "warning", warning)
	}
	return err
}

// checkedRights returns the rights of a container's only member, if an endpoint can have them.
func checkedRights(m *member) (rights, error) {
	r, err := policyOf(m, []*member{m})
	if err != nil {
		return rights{}, err
	}
	if len(r.policy) > endpoint.MaxPolicyBytes {
		const format = "the list is too long: its policy has %d bytes, and %d fit"
		return rights{}, fmt.Errorf(format, len(r.policy), endpoint.MaxPolicyBytes)
	}
	_, err = asRecorded(r.policy)
	return r, err
}

// rights are what one member may do.
type rights struct {
	policy     endpoint.Policy // of the lists; empty: all
	own        endpoint.Policy // the same with an operator's changes; policyOf leaves it empty
	hostAccess endpoint.Access
	hostPorts  []uint16
	warnings   []string
}

// rightsLocked returns the rights of a member that has no endpoint yet.
func (s *Server) rightsLocked(ctx context.Context, m *member, all []*member) (rights, error) {
	if err := s.followLists(all); err != nil {
		return rights{}, err
	}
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

// policyOf returns the rights of m, which is one of all the members of its container.
//
// Any link may get the default route, so each link gets the lists of all.
// For the same reason one list also confines the container's links to ordinary networks.
func policyOf(m *member, all []*member) (rights, error) {
	hasWayOut := slices.ContainsFunc(all, func(other *member) bool { return !other.Net.Internal })
	if hasWayOut && !m.Listed && !slices.ContainsFunc(all, (*member).hasList) {
		if m.Net.Internal {
			return rights{hostAccess: endpoint.Deny}, nil
		}
		return rights{hostAccess: endpoint.Allow}, nil
	}
	sum, errLists := sumOfLists(all)
	denied, errDeny := deniedBy(all...)
	if err := cmp.Or(errLists, errDeny); err != nil {
		return rights{}, err
	}
	spec := policy.SecurityGroupSpec{EgressDefault: policy.Reject, Ingress: m.ingress()}
	for _, subnet := range m.Net.Subnets {
		siblings := []policy.Peer{{CIDR: subnet}}
		spec.Ingress = append(spec.Ingress, policy.GroupIngress{From: siblings, Protocol: policy.AnyProtocol})
		spec.Egress = append(spec.Egress, policy.GroupEgress{To: siblings, Protocol: policy.AnyProtocol})
	}
	mode := containerMode(all)
	if allowsAll(mode) {
		spec.EgressDefault = policy.Audit
	}
	if mode == api.ListLearn {
		sum.Rules = append(sum.Rules, allowlist.EveryName())
	}
	spec, err := denied.Overrule(spec, sum.Rules)
	if err != nil {
		return rights{}, fmt.Errorf("option deny: %w", err)
	}
	spec, warnings := m.withHosts(spec, mode)
	text, err := json.Marshal(spec)
	return rights{
		policy:     endpoint.Policy(text),
		hostAccess: endpoint.Deny,
		hostPorts:  sum.HostPorts,
		warnings:   append(sum.Warnings, warnings...),
	}, err
}

// withHosts gives allowed names the addresses of --add-host, or else those of the host's /etc/hosts.
func (m *member) withHosts(spec policy.SecurityGroupSpec, mode string) (_ policy.SecurityGroupSpec, warnings []string) {
	if m.ExtraHosts != "" {
		spec, _ = allowlist.WithHosts(spec, m.ExtraHosts) // its warnings are about names that DNS resolves
	}
	hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
	spec, warnings = allowlist.WithHosts(spec, string(hosts))
	if mode == api.ListAudit {
		spec = allowlist.WithLookups(spec, m.ExtraHosts+"\n"+string(hosts))
	}
	return spec, warnings
}

func sumOfLists(all []*member) (sum allowlist.List, _ error) {
	for _, m := range all {
		for _, options := range []map[string]string{m.Net.Options, m.Options} {
			unread, err := m.addLists(&sum, stored, options)
			if err != nil {
				return allowlist.List{}, err
			}
			if unread != nil { // after an error, a running container would keep all that an earlier release has opened
				sum.Warnings = append(sum.Warnings, "a list allows nothing: "+unread.Error())
			}
		}
	}
	return sum, nil
}
