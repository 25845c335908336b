package wanted

import (
	"fmt"
	"slices"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// checkPorts is only for a member that publishes: left-over ports do not stop a container of an internal network.
func (m *Member) checkPorts() error {
	for _, p := range m.Ports {
		switch {
		case p.HostPort == 0:
			return fmt.Errorf("port %d: name one port of the host, as in -p 8080:%[1]d, because Docker cannot show a port that a driver chooses", p.ContainerPort)
		case p.Protocol != "tcp" && p.Protocol != "udp":
			return fmt.Errorf("port %d: only TCP and UDP can be published", p.ContainerPort)
		case p.Address().Is6() && m.IPAM6 == nil && !m.OfDocker():
			return fmt.Errorf("port %s: the network has no IPv6, so make it with --ipv6, or name an address of IPv4", p)
		}
	}
	return nil
}

// ingress opens the published ports, because a policy closes all others.
func (m *Member) ingress() (rules []policy.GroupIngress) {
	if !m.MayPublish() {
		return nil
	}
	anywhere := []policy.Peer{{CIDR: endpoint.IPv4.Anywhere()}, {CIDR: endpoint.IPv6.Anywhere()}}
	for _, protocol := range []policy.Protocol{policy.TCP, policy.UDP} {
		var numbers []uint16
		for _, p := range m.Ports {
			if p.Protocol == protocol.String() {
				numbers = append(numbers, p.ContainerPort)
			}
		}
		for some := range slices.Chunk(lists.PortRanges(numbers), policy.MaxItems) {
			rules = append(rules, policy.GroupIngress{From: anywhere, Protocol: protocol, Ports: some})
		}
	}
	return rules
}

// MayPublish is false if no port will ever lead to this member.
func (m *Member) MayPublish() bool { return len(m.Ports) > 0 && !m.Net.Internal }

// bestPublisher ranks as bestRouter does, because a UDP server replies by the default route.
// In a tie the ports move to the route's link, because DNS answers have opened addresses only there.
func bestPublisher(all []*Member, holder, current *Member) (best *Member) {
	isAble := func(m *Member) bool { return m.MayPublish() && m.checkPorts() == nil }
	someAreAble := slices.ContainsFunc(all, isAble)
	for _, m := range all {
		if someAreAble && !isAble(m) {
			continue
		}
		winsTie := m == holder || (m == current && best != holder)
		if m.MayPublish() && (best == nil || m.outranks(best) || (winsTie && !best.outranks(m))) {
			best = m
		}
	}
	return best
}
