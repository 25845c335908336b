package enforcer

import (
	"net/netip"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/policy"
)

// Documents returns the NetworkACL or the SecurityGroups of an endpoint, also those without
// a rule. It returns nothing for the tiers of Kubernetes.
func (e *Enforcer) Documents(a netip.Addr, tier policy.Tier) (keys []policy.Key) {
	e.mu.Lock()
	defer e.mu.Unlock()
	ep := e.endpoints[a]
	if ep == nil {
		return nil
	}
	switch own := e.set.For(ep.Endpoint.Endpoint, e.pools); {
	case tier == policy.TierACL && own.ACL != nil:
		keys = append(keys, own.ACL.Key())
	case tier == policy.TierGroups:
		for _, g := range own.Groups {
			keys = append(keys, g.Key())
		}
		if ep.Own != "" {
			keys = append(keys, policy.OwnKey)
		}
		if ep.hasList() {
			keys = append(keys, kubepod.ListKey)
		}
	}
	return keys
}

// rulePlace names a rule of a document.
type rulePlace struct {
	document policy.Key
	path     string
}

// rulesLocked returns rules whose peers are in memory once, however many endpoints combine a
// large document with other groups or with an own policy.
func (e *Enforcer) rulesLocked(p policy.Policies) []policy.Rules {
	if e.shared == nil {
		e.shared = map[rulePlace]policy.Rule{}
	}
	tiers := p.Rules()
	for _, tier := range tiers {
		for i, r := range tier.List {
			if first, ok := e.shared[rulePlace{r.Policy, r.Path}]; ok {
				tier.List[i] = first
			} else if r.Policy != policy.OwnKey {
				e.shared[rulePlace{r.Policy, r.Path}] = r
			}
		}
	}
	return belowCeiling(tiers)
}
