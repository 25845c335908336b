package containers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// stored is for all lists but that of a new network. Neither engine can change a network's options, and
// both pass a container's own options again at each start.
var stored = allowlist.Options{Stored: true}

// network is what a user has given to `network create`.
type network struct {
	Subnets  []netip.Prefix // the addresses of siblings
	Internal bool
	Options  map[string]string
}

// checkNetwork refuses a network in which no container could start.
func (s *Server) checkNetwork(n network, gateways []netip.Addr) error {
	used := links.Ranges(s.cfg.Pools(), s.cfg.PodPools)
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	for _, a := range addresses { // the first container would cut the host off that network
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			used = append(used, links.Range{Name: "host's network", Prefix: p.Masked()})
		}
	}
	for _, ours := range used {
		if i := slices.IndexFunc(n.Subnets, ours.Prefix.Overlaps); i >= 0 {
			return fmt.Errorf("subnet %s overlaps the %s (%s): choose another with --subnet", n.Subnets[i], ours.Name, ours.Prefix)
		}
	}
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
	spec := policy.SecurityGroupSpec{EgressDefault: policy.Reject, Ingress: ingressTo(m.Ports)}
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

// ingressTo opens the published ports, because a policy closes all others.
func ingressTo(ports []port) (rules []policy.GroupIngress) {
	anywhere := []policy.Peer{{CIDR: endpoint.IPv4.Anywhere()}, {CIDR: endpoint.IPv6.Anywhere()}}
	for _, protocol := range []policy.Protocol{policy.TCP, policy.UDP} {
		var ranges []policy.PortRange
		for _, p := range ports {
			if p.Protocol == protocolNames[protocol] {
				ranges = append(ranges, policy.PortRange{From: p.ContainerPort, To: p.ContainerPort})
			}
		}
		for some := range slices.Chunk(slices.Compact(ranges), policy.MaxItems) {
			rules = append(rules, policy.GroupIngress{From: anywhere, Protocol: protocol, Ports: some})
		}
	}
	return rules
}
