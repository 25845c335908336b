package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/child"
	"mknet/mknetd/internal/kernel/loopback"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// openPorts starts the relay of `mknetd run` for a child. The relay cannot reach the loopback of
// another kernel. So it connects to the child's address, and listens on the child's gateway.
func (j *childJob) openPorts(
	ctx context.Context, c *client.Client, ns *child.Namespace, ep endpoint.Endpoint,
) (*loopback.Relay, error) {
	user, err := findAccount("")
	if err != nil {
		return nil, err
	}
	ports := slices.Clone(j.ports)
	var published, ofHost []uint16
	for i, port := range ports {
		if port.Published {
			ports[i].InsideAddress = ep.Address
			published = append(published, port.Inside)
		} else {
			ports[i].InsideAddress = ep.Gateway
			ofHost = append(ofHost, port.Inside)
		}
	}
	if len(ports) > 0 {
		// The policy also judges packets between child and gateway, whose address only the ADD tells.
		text, err := json.Marshal(withGatewayPorts(j.allowed.spec, ep.Gateway, published, ofHost))
		if err == nil {
			_, err = c.SetEndpointPolicy(ctx, ep.Generation, endpoint.Policy(text))
		}
		if err != nil {
			return nil, fmt.Errorf("allow the ports: %w", err)
		}
	}
	return startRelay(user, ns, ports)
}

// withGatewayPorts returns spec with rules for TCP from the gateway, and to it.
func withGatewayPorts(spec policy.SecurityGroupSpec, gateway netip.Addr, from, to []uint16) policy.SecurityGroupSpec {
	peers := []policy.Peer{{CIDR: netip.PrefixFrom(gateway, gateway.BitLen())}}
	if len(from) > 0 {
		rule := policy.GroupIngress{From: peers, Protocol: policy.TCP, Ports: portRanges(from)}
		spec.Ingress = append(slices.Clone(spec.Ingress), rule)
	}
	allowsAll := len(spec.Egress) == 0 && spec.EgressDefault == policy.Allow // a first rule would end that
	if len(to) > 0 && !allowsAll {
		spec = spec.Allowing(policy.GroupEgress{To: peers, Protocol: policy.TCP, Ports: portRanges(to)})
	}
	return spec
}

// portRanges joins neighbouring ports, because a rule has room for few ranges.
func portRanges(ports []uint16) (ranges []policy.PortRange) {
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
