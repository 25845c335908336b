package allowlist

import (
	"slices"

	"mknet/spec/policy"
)

// This file gives a name's ports the checks that keep other sites at its address closed.

const httpsPort = 443

var httpPorts = policy.PortRange{From: policy.HTTPPort, To: policy.HTTPPort}

// checks are the ports at which mknet reads the site's name, in ascending order.
var checks = []service{
	{protocol: policy.HTTP, ports: httpPorts},
	{protocol: policy.TLS, ports: policy.PortRange{From: httpsPort, To: httpsPort}},
}

// checksFor returns the checks that a peer gets on these ports, unless its entry names a protocol.
func checksFor(peer policy.Peer, ports policy.PortRange) []service {
	if peer.Domain == "" || (entry{peer: peer}).isLoopbackName() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(checks), func(check service) bool {
		return check.ports.From < ports.From || check.ports.From > ports.To
	})
}

// withChecks cuts the checked ports out of services without a protocol, and gives them their own.
func withChecks(peer policy.Peer, services ...service) (all []service) {
	for _, s := range services {
		found := checksFor(peer, s.ports)
		if !s.implied || len(found) == 0 {
			all = append(all, s)
			continue
		}
		rest := s.ports
		for _, check := range found {
			all = appendTCP(all, policy.PortRange{From: rest.From, To: check.ports.From - 1})
			all = append(all, check)
			rest.From = check.ports.To + 1
		}
		all = appendTCP(all, rest)
	}
	return all
}

// appendTCP skips an empty range.
func appendTCP(services []service, ports policy.PortRange) []service {
	if ports.From > ports.To {
		return services
	}
	return append(services, service{protocol: policy.TCP, ports: ports})
}

// isImplied reports whether an entry for the grant needs no protocol.
func (g Grant) isImplied() bool {
	return !slices.ContainsFunc(g.Ports, func(ports policy.PortRange) bool {
		read := withChecks(g.Peer, service{usualProtocol(g.Peer, ports), ports, true})
		return len(read) > 1 || read[0].protocol != g.Protocol
	})
}

// withoutChecks is the inverse of withChecks: it joins the grants of one site that have neighbouring ports.
func withoutChecks(grants []Grant) (joined []Grant) {
	for _, g := range grants {
		last := len(joined) - 1
		if last < 0 || !g.continues(joined[last]) {
			joined = append(joined, g)
			continue
		}
		ports := policy.PortRange{From: joined[last].Ports[0].From, To: g.Ports[0].To}
		joined[last] = Grant{g.Peer, policy.TCP, []policy.PortRange{ports}}
	}
	return joined
}

func (g Grant) continues(before Grant) bool {
	areTCP := g.transport() == policy.TCP && before.transport() == policy.TCP
	areRanges := len(g.Ports) == 1 && len(before.Ports) == 1
	return g.Peer == before.Peer && areTCP && areRanges && g.Ports[0].From-1 == before.Ports[0].To
}
