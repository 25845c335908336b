package compiler

import (
	"fmt"
	"reflect"

	"mknet/spec/policy"
)

// maxNumberedPairs limits the work for one pod: its pairs of a peer and a named port, times the
// numbers that one namespace gives to that port.
const maxNumberedPairs = 16384

// joinTiers finds the ClusterNetworkPolicies of a pod on this node, and enforces them together with
// the result of compilePod.
func (c *Compiler) joinTiers(m *member) {
	if !m.isLocal() || c.restored[m.podKey] {
		return
	}
	rules := []policy.Rules{}
	selecting := c.selecting(m, policy.TierAdmin)
	m.faults = nil
	if l := m.tenant.lists[allowSlot]; l != nil {
		rules = append(rules, l.rules)
	}
	for i, d := range policy.Directions {
		for tier := policy.TierAdmin; tier <= policy.TierBaseline; tier++ {
			if l := m.tenant.lists[i]; tier == policy.TierNetwork && l != nil {
				rules = append(rules, l.rules)
			} else if sources := inTier(selecting, d, tier); len(sources) > 0 {
				joined, faults := c.tierRules(m, d, sources)
				rules = append(rules, joined)
				m.faults = append(m.faults, faults...)
			}
		}
	}
	if !reflect.DeepEqual(rules, m.rules) {
		m.rules = rules
		c.sendPod(m)
	}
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
func (c *Compiler) tierRules(m *member, d policy.Direction, sources []*source) (policy.Rules, []Fault) {
	rules := policy.Rules{Tier: sources[0].tier, Direction: d, Default: policy.Pass}
	quota := policy.MaxRules
	if rules.Tier == policy.TierNetwork {
		pairs := 1
		for _, s := range sources {
			pairs += s.pairs
		}
		rules.Default = policy.Deny
		quota = min(quota, max(1, maxNumberedPairs/pairs))
	}
	for {
		// Only a Deny needs all numbers that get no rule.
		shares := portShares{groups: c.groups.byName, quota: quota, wholeRest: rules.Tier != policy.TierNetwork}
		var faults []Fault
		rules.List, faults = shares.expandAll(m, d, sources)
		quota = min(quota, shares.mostKept)
		if quota <= 1 || rules.Over() == nil {
			return rules, faults
		}
		quota /= 2
	}
}

// portShares is one attempt of tierRules, with the arguments for group.share.
type portShares struct {
	groups    map[string]*group
	quota     int
	wholeRest bool
	mostKept  int // numbers of one group
}

func (s *portShares) expandAll(m *member, d policy.Direction, sources []*source) (list []policy.Rule, faults []Fault) {
	known := map[string]portShare{}
	for _, one := range sources {
		numbers := 0 // of a group that has lost some
		shareOf := func(group string) portShare {
			share, ok := known[group]
			if !ok {
				share = s.groups[group].share(s.quota, s.wholeRest)
				known[group] = share
			}
			s.mostKept = max(s.mostKept, len(share.kept))
			if len(share.rest) > 0 {
				numbers = max(numbers, len(s.groups[group].numbers))
			}
			return share
		}
		for _, r := range one.rules[d] {
			if len(list) > policy.MaxRules { // more would only take memory
				break
			}
			list = append(list, r.expand(m.ports, shareOf)...)
		}
		if numbers > 0 && len(faults) < eventsOfList {
			message := fmt.Sprintf("some peers cannot be reached: they use %d numbers for a named port, "+
				"at most %d of each namespace fit", numbers, s.quota)
			faults = append(faults, Fault{one.object, message})
		}
	}
	return list, faults
}
