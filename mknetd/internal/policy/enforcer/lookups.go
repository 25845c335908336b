package enforcer

import (
	"slices"

	"mknet/spec/policy"
)

// NameDeniedLookups lets the resolver refuse the queries that a list without names rejects, so that their records have
// the name. Such a list must also work on a host without the resolver. Call it before Apply.
func (e *Enforcer) NameDeniedLookups(resolverIsGone func() bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.resolverIsGone = resolverIsGone
}

// lookupFlagsLocked returns the flags that a point needs for NameDeniedLookups.
func (e *Enforcer) lookupFlagsLocked(p point, ep *endpoint) (uint32, error) {
	groups := p.tables[0][policy.TierGroups]
	if e.resolverIsGone == nil || groups == nil || !groups.rules.Reject || p.Flags&(pointAnyNames|pointPodList) != 0 {
		return 0, nil
	}
	// An entry such as 192.0.2.1:* also opens port 53, but rarely that of a DNS server.
	namesGroups := slices.ContainsFunc(groups.rules.List, func(r policy.Rule) bool { return len(r.Groups) > 0 })
	missesServers := len(ep.Servers) > 0 && !e.dnsPod.IsValid() && !namesGroups && closesDNS(groups.rules, ep.Servers)
	if (mayAllowDNS(groups.rules) && !missesServers) || e.resolverIsGone() {
		return 0, nil
	}
	_, err := e.hashLocked(true)
	return pointNames<<policy.TierGroups | pointOnlyDenied, err
}
