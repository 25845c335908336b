package lists

import (
	"net/netip"
	"reflect"
	"slices"

	"mknet/mknetd/internal/policy/localports"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// This file has the rules for the ports of a child. They lead over its gateway, so its policy judges them.

// withRelay admits the packets between a child and the relay at its gateway.
func withRelay(spec policy.SecurityGroupSpec, ports api.LocalPorts, gateway netip.Addr) policy.SecurityGroupSpec {
	relayed, _ := localports.Parse(ports) // the ADD and each edit have checked them
	var published []uint16
	for _, port := range relayed.Ports {
		if port.Published {
			published = append(published, port.Inside)
		}
	}
	peers := []policy.Peer{{CIDR: netip.PrefixFrom(gateway, gateway.BitLen())}}
	for some := range slices.Chunk(PortRanges(published), policy.MaxItems) {
		rule := policy.GroupIngress{From: peers, Protocol: policy.TCP, Ports: some}
		if !hasRule(spec.Ingress, rule) {
			spec.Ingress = append(slices.Clip(spec.Ingress), rule)
		}
	}
	if (Part{Policy: (*Document)(&spec)}).mode() == "" { // a first rule would close all else
		return spec
	}
	for some := range slices.Chunk(PortRanges(ports.Localhost), policy.MaxItems) {
		rule := allowlist.Set{Rules: []policy.GroupEgress{{To: peers, Protocol: policy.TCP, Ports: some}}}
		spec = spec.Allowing(rule.Beyond(allowlist.Set{Rules: spec.Egress}).Rules...)
	}
	return spec
}

func withoutRelay(spec policy.SecurityGroupSpec, ports api.LocalPorts, gateway netip.Addr) policy.SecurityGroupSpec {
	relay := withRelay(policy.SecurityGroupSpec{EgressDefault: policy.Reject}, ports, gateway)
	spec.Egress = allowlist.Subtract(spec.Egress, relay.Egress)
	spec.Ingress = slices.DeleteFunc(slices.Clone(spec.Ingress), func(r policy.GroupIngress) bool {
		return hasRule(relay.Ingress, r)
	})
	return spec
}

func hasRule(rules []policy.GroupIngress, rule policy.GroupIngress) bool {
	return slices.ContainsFunc(rules, func(r policy.GroupIngress) bool { return reflect.DeepEqual(r, rule) })
}

func admitsRelay(spec policy.SecurityGroupSpec, ports api.LocalPorts, gateway netip.Addr) bool {
	return Text(withRelay(spec, ports, gateway)) == Text(spec)
}

// PortRanges joins neighbouring ports, because a rule has room for few ranges.
func PortRanges(ports []uint16) (ranges []policy.PortRange) {
	for _, port := range slices.Sorted(slices.Values(ports)) {
		last := len(ranges) - 1
		if last >= 0 && port-ranges[last].To <= 1 {
			ranges[last].To = port
		} else {
			ranges = append(ranges, policy.PortRange{From: port, To: port})
		}
	}
	return ranges
}
