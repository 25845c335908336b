package enforcer

import (
	"net/netip"
	"slices"

	"mknet/spec/policy"
)

// UseProxy leads the connections of confined endpoints to the company's proxy through the relay.
// Call it before Apply.
func (e *Enforcer) UseProxy(hasName bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.hasProxy = true
	e.proxyHasName = hasName
}

// proxyFlagsLocked returns the flags that a point needs for the proxy. Deny entries, audit mode and names need the
// relay too, even if the endpoint is not confined.
func (e *Enforcer) proxyFlagsLocked(p point, ep *endpoint) (uint32, error) {
	const groupNames = pointNames << policy.TierGroups
	if !e.hasProxy || ep == nil {
		return 0, nil
	}
	confined := slices.ContainsFunc(ep.rules(), policy.Rules.Confines)
	if !confined && p.Flags&(pointNames|groupNames|pointAudit|pointDenials) == 0 {
		return 0, nil
	}
	flags := pointProxy | pointTLS | pointHTTP
	// A list without names has no lookups to lose, and the resolver must answer for the proxy.
	if groups := p.tables[0][policy.TierGroups]; e.proxyHasName && groups != nil && !mayAllowDNS(groups.rules) {
		flags |= groupNames
	}
	servers := append(slices.Clip(ep.Servers), e.dnsPod, netip.IPv4Unspecified()) // the last stands for any address
	if slices.ContainsFunc(ep.rules(), func(tier policy.Rules) bool { return closesDNS(tier, servers) }) {
		flags |= pointNoDNS
	}
	_, err := e.hashLocked(true)
	return flags, err
}

// closesDNS reports whether a tier without names keeps its endpoint from all these servers. The relay must then look
// nothing up for it, because a query can carry data.
func closesDNS(tier policy.Rules, servers []netip.Addr) bool {
	reaches := func(server netip.Addr) bool { return !(Flow{policy.Egress, server, policy.UDP, 53}).isDeniedBy(tier) }
	return tier.Tier <= policy.TierGroups && !tier.NeedsResolver() && !slices.ContainsFunc(servers, reaches)
}

func mayAllowDNS(rules policy.Rules) bool {
	dns := []policy.PortRange{{From: 53, To: 53}}
	return rules.Default != policy.Deny || rules.Audit || slices.ContainsFunc(rules.List, func(r policy.Rule) bool {
		return r.Action != policy.Deny && policy.CoversPorts(r.Protocol, r.Ports, policy.UDP, dns)
	})
}
