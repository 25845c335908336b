package compiler

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// clusterScope stands for the namespace of a ClusterNetworkPolicy.
const clusterScope = ""

// policyIndex has the enforced policies by their namespace.
type policyIndex map[string]map[types.UID]*source

// swapPolicy replaces or, with nil, removes a policy. In its results, an empty policy stands for none.
func (c *Compiler) swapPolicy(namespace string, uid types.UID, s *source) (before, now *source) {
	before = cmp.Or(c.policies[namespace][uid], &source{})
	if s == nil {
		delete(c.policies[namespace], uid)
		if len(c.policies[namespace]) == 0 {
			delete(c.policies, namespace)
		}
		return before, &source{}
	}
	if c.policies[namespace] == nil {
		c.policies[namespace] = map[types.UID]*source{}
	}
	c.policies[namespace][uid] = s
	if len(s.errs) > 0 {
		c.log.Warn("mknet cannot enforce a rule as it is written",
			"policy", s.key.String(), "err", s.errs[0], "faults", len(s.errs))
	}
	return before, s
}

// setClusterPolicy replaces or, with nil, removes a ClusterNetworkPolicy. It takes the steps of the
// backlog at once, because an administrator does not wait for tenants.
func (c *Compiler) setClusterPolicy(uid types.UID, s *source) {
	before, now := c.swapPolicy(clusterScope, uid, s)
	joining := c.addGroups(now)
	for m := range joining {
		c.regroup(m)
	}
	for m := range c.local {
		if before.subject.selects(m) || now.subject.selects(m) {
			c.joinTiers(m)
		}
	}
	leaving := c.dropGroups(before)
	for m := range leaving {
		c.regroup(m)
	}
}

// takePolicies takes the changed NetworkPolicies of a namespace from the intake. New pods get them
// at once, and known ones from the backlog.
func (c *Compiler) takePolicies(namespace string) {
	changes := c.intake.take(namespace)
	if len(changes) == 0 {
		return
	}
	var added, replaced []*source
	for uid, s := range changes {
		if s == c.policies[namespace][uid] {
			continue
		}
		before, now := c.swapPolicy(namespace, uid, s)
		added = append(added, now)
		replaced = append(replaced, before)
	}
	for _, m := range c.localPods(namespace) {
		selects := func(s *source) bool { return s.subject.selects(m) }
		if slices.ContainsFunc(added, selects) || slices.ContainsFunc(replaced, selects) {
			c.backlog.markStale(m, policyChanged)
		}
	}
	joining := c.addGroups(added...)
	c.backlog.regroupLater(namespace, joining)
	c.retire(namespace, replaced)
	c.regroupSome(namespace)
}

// selecting returns the policies of a pod that have the same kind as the tier, in the order of
// their evaluation.
func (c *Compiler) selecting(m *member, tier policy.Tier) (sources []*source) {
	scope := clusterScope
	if tier == policy.TierNetwork {
		scope = m.namespace.name
	}
	for _, s := range c.policies[scope] {
		if s.subject.selects(m) {
			sources = append(sources, s)
		}
	}
	slices.SortFunc(sources, func(a, b *source) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), strings.Compare(a.key.Name, b.key.Name))
	})
	return sources
}
