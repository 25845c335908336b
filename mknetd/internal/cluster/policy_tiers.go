package cluster

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// maxNumberedPairs limits the work for one pod: its pairs of a peer and a named port, times the
// numbers that one namespace gives to that port.
const maxNumberedPairs = 16384

// judge finds the ClusterNetworkPolicies of a pod on this node, and enforces them together with
// the result of relist.
func (p *Policies) judge(m *member) {
	if m.local == "" || p.restored[m.local] {
		return
	}
	rules, selecting := []policy.Rules{}, p.selecting(m, policy.TierAdmin)
	m.faults = nil
	if l := m.tenant.lists[allowSlot]; l != nil {
		rules = append(rules, l.rules)
	}
	for i, d := range policy.Directions {
		for tier := policy.TierAdmin; tier <= policy.TierBaseline; tier++ {
			if l := m.tenant.lists[i]; tier == policy.TierNetwork && l != nil {
				rules = append(rules, l.rules)
			} else if sources := inTier(selecting, d, tier); len(sources) > 0 {
				joined, faults := p.tierRules(m, d, sources)
				rules, m.faults = append(rules, joined), append(m.faults, faults...)
			}
		}
	}
	if !reflect.DeepEqual(rules, m.rules) {
		m.rules = rules
		p.push(m)
	}
}

// selecting returns the policies of a pod that have the same kind as the tier, in the order of
// their evaluation.
func (p *Policies) selecting(m *member, tier policy.Tier) (sources []*source) {
	var scope map[types.UID]*source
	if tier != policy.TierNetwork {
		scope = p.global
	} else if t := p.tenants[m.namespace.name]; t != nil {
		scope = t.policies
	}
	for uid := range scope {
		if s := p.sources[uid]; s.subject.selects(m) {
			sources = append(sources, s)
		}
	}
	slices.SortFunc(sources, func(a, b *source) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), strings.Compare(a.key.Name, b.key.Name))
	})
	return sources
}

func inTier(all []*source, d policy.Direction, tier policy.Tier) (sources []*source) {
	for _, s := range all {
		if _, says := s.rules[d]; says && s.tier == tier {
			sources = append(sources, s)
		}
	}
	return sources
}

// tierRules joins the policies of one tier. If the numbers of named ports do not fit, the
// namespaces with the most numbers lose some.
func (p *Policies) tierRules(m *member, d policy.Direction, sources []*source) (policy.Rules, []fault) {
	rules := policy.Rules{Tier: sources[0].tier, Direction: d, Default: policy.Pass}
	quota := policy.MaxRules
	if rules.Tier == policy.TierNetwork {
		pairs := 1
		for _, s := range sources {
			pairs += s.pairs
		}
		rules.Default, quota = policy.Deny, min(quota, max(1, maxNumberedPairs/pairs))
	}
	for ; ; quota /= 2 {
		shares := map[string]portShare{}
		var trimmed []fault
		most := 0 // numbers of one group
		rules.List = nil
		for _, s := range sources {
			lost := false
			// The rules beyond the limit would only take memory.
			for i := 0; i < len(s.rules[d]) && len(rules.List) <= policy.MaxRules; i++ {
				rules.List = append(rules.List, s.rules[d][i].expand(m.ports, func(group string) (kept, rest []port) {
					if _, known := shares[group]; !known {
						shares[group] = p.groups[group].share(quota, rules.Tier != policy.TierNetwork) // only a Deny needs the rest
					}
					kept, rest = shares[group].kept, shares[group].rest
					most, lost = max(most, len(kept)), lost || len(rest) > 0
					return kept, rest
				})...)
			}
			if lost && len(trimmed) < eventsOfList {
				trimmed = append(trimmed, fault{s.object, "the peers use too many different numbers for a named port: some pods of the namespaces with the most numbers cannot be reached"})
			}
		}
		if quota = min(quota, most); quota <= 1 || rules.Over() == nil {
			return rules, trimmed
		}
	}
}
