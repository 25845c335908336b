package allowlist

import (
	"slices"

	"mknet/spec/policy"
)

// Within returns the rules and ports of localhost that Minus would take from the set.
func (s Set) Within(other Set) Set {
	sites := bySite(other.Rules)
	return s.overlap(other.HostPorts, func(g Grant) []Grant { return sites[g.site()] })
}

// CoveredBy returns the rules and ports of localhost that open no more than the other set does.
func (s Set) CoveredBy(other Set) Set {
	return s.overlap(other.HostPorts, coveringGrants(other.Rules))
}

// coveringGrants returns the function that finds the grants of some rules that cover another one.
func coveringGrants(rules []policy.GroupEgress) func(Grant) []Grant {
	byDomain := map[string][]Grant{} // "" has the ranges of addresses
	for _, g := range Grants(rules...) {
		byDomain[g.Peer.Domain] = append(byDomain[g.Peer.Domain], g)
	}
	return func(g Grant) (wider []Grant) {
		patterns := []string{""}
		if g.Peer.Domain != "" {
			patterns = policy.Patterns(g.Peer.Domain)
		}
		for _, pattern := range patterns {
			wider = append(wider, byDomain[pattern]...)
		}
		return slices.DeleteFunc(wider, func(w Grant) bool { return !w.covers(g) })
	}
}

// covers reports whether g opens all that another grant opens on their common ports.
// A fixed address needs no /private, as in /etc/hosts.
func (g Grant) covers(other Grant) bool {
	hasAddresses := g.Peer.Private || !other.Peer.Private || other.Peer.Address.IsValid()
	checksMore := g.Protocol.IsChecked() && other.Protocol != g.Protocol
	isSameGroup := g.Peer.Group != nil && g.hasPeerOf(other)
	return (g.includesPeer(other) || isSameGroup) && hasAddresses && !checksMore
}

// overlap narrows each grant to the ports of its partners.
func (s Set) overlap(hostPorts []uint16, partners func(Grant) []Grant) Set {
	shared := Set{HostPorts: withoutPorts(s.HostPorts, withoutPorts(s.HostPorts, hostPorts))}
	for _, g := range Grants(s.Rules...) {
		g.Ports = subtractPorts(g.Ports, g.portsWithout(partners(g)))
		if len(g.Ports) > 0 {
			shared.Rules = append(shared.Rules, g.rule())
		}
	}
	return shared
}

// Fixed returns the rules that give a name its address.
func (s Set) Fixed() (fixed Set) {
	for _, g := range Grants(s.Rules...) {
		if g.Peer.Address.IsValid() {
			fixed.Rules = append(fixed.Rules, g.rule())
		}
	}
	return fixed
}
