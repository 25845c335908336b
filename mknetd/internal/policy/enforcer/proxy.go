package enforcer

import (
	"slices"

	"mknet/spec/policy"
)

// UseProxy leads the connections of endpoints with a list to the company's proxy through the relay.
// Call it before Apply.
func (e *Enforcer) UseProxy(hasName bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.hasProxy = true
	e.proxyHasName = hasName
}

// proxyFlagsLocked returns the flags that a point needs for the proxy. A policy of mere addresses needs none.
func (e *Enforcer) proxyFlagsLocked(p point, skips bool) (uint32, error) {
	const groupNames = pointNames << policy.TierGroups
	if !e.hasProxy || p.Flags&(pointNames|groupNames|pointReject|pointAudit|pointDenials|pointPodList) == 0 {
		return 0, nil
	}
	if skips && p.Flags&pointNames == 0 { // no list overrides the names of a NetworkACL
		return 0, nil
	}
	flags := pointProxy | pointTLS | pointHTTP
	// A list without names has no lookups to lose, and the resolver must answer for the proxy.
	if groups := p.tables[0][policy.TierGroups]; e.proxyHasName && groups != nil && !mayAllowDNS(groups.rules) {
		flags |= groupNames
	}
	_, err := e.hashLocked(true)
	return flags, err
}

func mayAllowDNS(rules policy.Rules) bool {
	dns := []policy.PortRange{{From: 53, To: 53}}
	return rules.Default != policy.Deny || rules.Audit || slices.ContainsFunc(rules.List, func(r policy.Rule) bool {
		return r.Action != policy.Deny && policy.CoversPorts(r.Protocol, r.Ports, policy.UDP, dns)
	})
}
