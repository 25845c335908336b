package cluster

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// judge finds the rules of a pod on this node.
func (p *Policies) judge(m *member) {
	if m.local == "" || p.restored[m.local] {
		return
	}
	rules, selecting := []policy.Rules{}, p.selecting(m)
	m.trimmed = nil
	for _, d := range policy.Directions {
		for tier := policy.TierAdmin; tier <= policy.TierBaseline; tier++ {
			if sources := inTier(selecting, d, tier); len(sources) > 0 {
				rules = append(rules, p.tierRules(m, d, sources))
			}
		}
	}
	if !reflect.DeepEqual(rules, m.rules) {
		m.rules = rules
		p.push(m)
	}
}

// selecting returns the policies of a pod, in the order of their evaluation.
func (p *Policies) selecting(m *member) (sources []*source) {
	scopes := []map[types.UID]*source{p.global}
	if t := p.tenants[m.namespace.name]; t != nil { // the policies of other tenants must not slow the pod's start
		scopes = append(scopes, t.policies)
	}
	for _, scope := range scopes {
		for uid := range scope {
			if s := p.sources[uid]; s != nil && s.subject.selects(m) {
				sources = append(sources, s)
			}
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
func (p *Policies) tierRules(m *member, d policy.Direction, sources []*source) policy.Rules {
	rules := policy.Rules{Tier: sources[0].tier, Direction: d, Default: policy.Pass}
	if rules.Tier == policy.TierNetwork {
		rules.Default = policy.Deny
	}
	for quota := policy.MaxRules; ; quota /= 2 {
		var trimmed []*source
		named := false
		rules.List = nil
		for _, s := range sources {
			lost := false
			// The rules beyond the limit would only take memory.
			for i := 0; i < len(s.rules[d]) && len(rules.List) <= policy.MaxRules; i++ {
				rules.List = append(rules.List, s.rules[d][i].expand(m.ports, func(group string) (kept, rest []port) {
					kept, rest = p.groups[group].share(quota)
					named, lost = true, lost || len(rest) > 0
					return kept, rest
				})...)
			}
			if lost {
				trimmed = append(trimmed, s)
			}
		}
		if !named || quota == 1 || rules.Over() == nil {
			m.trimmed = append(m.trimmed, trimmed...)
			return rules
		}
	}
}
