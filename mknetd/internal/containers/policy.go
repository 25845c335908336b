package containers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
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
	r, err := policyOf(m, []*member{m})
	if err != nil || r.policy == "" {
		return err
	}
	for _, warning := range r.warnings {
		s.log.Warn("option allow of a new network may mislead", "warning", warning)
	}
	if len(r.policy) > endpoint.MaxPolicyBytes {
		return fmt.Errorf("the list is too long: its policy has %d bytes, and %d fit", len(r.policy), endpoint.MaxPolicyBytes)
	}
	_, err = policy.ParseOwn([]byte(r.policy))
	return err
}

// rights are what one member may do.
type rights struct {
	policy     endpoint.Policy // empty: all
	hostAccess endpoint.Access
	hostPorts  []uint16
	warnings   []string
}

// policyOf returns the rights of m, which is one of all the members of its container.
//
// The order of the joins decides which link has the default route, so each link gets the lists of all.
// For the same reason one list also confines the container's links to ordinary networks.
func policyOf(m *member, all []*member) (rights, error) {
	var sum allowlist.List
	listed, internal := false, true
	for _, other := range all {
		for _, options := range []map[string]string{other.Net.Options, other.Options} {
			unread, err := other.addLists(&sum, stored, options)
			if err != nil {
				return rights{}, err
			}
			if unread != nil { // after an error, a running container would keep all that an earlier release has opened
				sum.Warnings = append(sum.Warnings, "a list allows nothing: "+unread.Error())
			}
		}
		listed, internal = listed || other.isListed(), internal && other.Net.Internal
	}
	if !listed && !internal {
		return rights{hostAccess: endpoint.Allow}, nil
	}
	spec := policy.SecurityGroupSpec{EgressDefault: policy.Reject, Ingress: m.ingress()}
	for _, subnet := range m.Net.Subnets {
		siblings := []policy.Peer{{CIDR: subnet}}
		spec.Ingress = append(spec.Ingress, policy.GroupIngress{From: siblings, Protocol: policy.AnyProtocol})
		spec.Egress = append(spec.Egress, policy.GroupEgress{To: siblings, Protocol: policy.AnyProtocol})
	}
	hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
	spec, warnings := allowlist.WithHosts(spec.Allowing(sum.Rules...), string(hosts))
	text, err := json.Marshal(spec)
	return rights{endpoint.Policy(text), endpoint.Deny, sum.HostPorts, append(sum.Warnings, warnings...)}, err
}

func (m *member) isListed() bool { return m.Listed || len(m.Net.Options)+len(m.Options) > 0 }

// addLists leaves out a faulty list, and returns its fault as unread.
func (m *member) addLists(sum *allowlist.List, o allowlist.Options, options map[string]string) (unread, _ error) {
	o.Host = true
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if key != "allow" && key != "allow-private" {
			return nil, fmt.Errorf("option %.80q: want allow or allow-private", key)
		}
		o.Private = key == "allow-private"
		list, err := allowlist.Parse(o, options[key])
		if err != nil {
			unread = fmt.Errorf("option %s: %w", key, err)
			continue
		}
		for _, port := range list.HostPorts {
			if err == nil {
				err = sum.OpenHost(policy.PortRange{From: port, To: port})
			}
		}
		if err != nil {
			return nil, fmt.Errorf("option %s: %w", key, err)
		}
		if m.Net.Internal && len(list.Rules)+len(list.HostPorts) > 0 {
			return nil, fmt.Errorf("option %s: an internal network allows nothing, so leave out one of the two", key)
		}
		sum.Rules, sum.Warnings = append(sum.Rules, list.Rules...), append(sum.Warnings, list.Warnings...)
		sum.OtherSites = cmp.Or(sum.OtherSites, list.OtherSites)
	}
	return unread, nil
}
