package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// Each node matches each selector against the pods that it may select. Without limits, the
// NetworkPolicies of one namespace could take the memory and CPU of every node.
const (
	maxSelectors = 4096 // different ones in a namespace
	// maxWideSelectors limits those for several namespaces, and those for each other namespace:
	// no quota of the tenant limits the pods that carry their groups.
	maxWideSelectors = 256
	// A selector counts once more for this many values, because a match may compare them all.
	valuesOfSelector = 64
	// maxParts limits the rules, ports and values of podSelector in a namespace. Each change
	// goes through them for each of its pods, while other pods wait for their start.
	maxParts = 65536
)

var (
	errSelectors = fmt.Errorf("the policy allows nothing: the NetworkPolicies of a namespace can have %d different selectors of peers, %d of them for several namespaces, and as many for each other namespace. A selector counts once more for each %d values", maxSelectors, maxWideSelectors, valuesOfSelector)
	errParts     = fmt.Errorf("the policy allows nothing: the NetworkPolicies of a namespace can have %d rules, ports and values of spec.podSelector in all", maxParts)
)

// values returns the number of comparisons that a match can take.
func (s selector) values() int {
	count := len(s.within)
	for _, part := range []labels.Selector{s.namespaces, s.objects} {
		if part == nil {
			continue
		}
		requirements, _ := part.Requirements()
		for _, r := range requirements {
			count += max(1, len(r.ValuesUnsorted()))
		}
	}
	return count
}

// weight returns how often a selector counts in the limits.
func (s selector) weight() int { return 1 + s.values()/valuesOfSelector }

// parts returns the policy's share of maxParts.
func (s *source) parts() int {
	count := s.subject.values()
	for _, rules := range s.rules {
		for _, r := range rules {
			count += 1 + len(r.ports)
		}
	}
	return count
}

// tenant has the NetworkPolicies of a namespace as they are written.
type tenant struct {
	policies map[types.UID]*source
	used     budget // by all of them
}

// budget counts the policies that use each selector.
type budget struct {
	users            map[string]int
	wide             map[string]int // selectors by the other namespace; the empty name: several
	selectors, parts int
}

func newBudget() budget { return budget{users: map[string]int{}, wide: map[string]int{}} }

func (b *budget) count(s *source, change int) {
	if s == nil {
		return
	}
	b.parts += change * s.parts()
	for name, selector := range s.groups {
		before := b.users[name]
		if b.users[name] += change; b.users[name] == 0 {
			delete(b.users, name)
		}
		if min(before, before+change) > 0 {
			continue // another policy has it, too
		}
		weight := change * selector.weight()
		b.selectors += weight
		if to, _ := selector.namespaces.RequiresExactMatch(corev1.LabelMetadataName); to != s.object.Namespace {
			if b.wide[to] += weight; b.wide[to] == 0 {
				delete(b.wide, to)
			}
		}
	}
}

// exceeded returns the limit that the policies exceed, or nil.
func (b *budget) exceeded() error {
	widest := 0
	for _, count := range b.wide {
		widest = max(widest, count)
	}
	switch {
	case b.selectors > maxSelectors || widest > maxWideSelectors:
		return errSelectors
	case b.parts > maxParts:
		return errParts
	}
	return nil
}

// setTenantPolicy sets or, with nil, removes a NetworkPolicy. If the namespace exceeds a
// limit, its oldest policies win, so all nodes choose the same ones.
func (p *Policies) setTenantPolicy(namespace string, uid types.UID, now *source) {
	t := p.tenants[namespace]
	if t == nil {
		t = &tenant{map[types.UID]*source{}, newBudget()}
		p.tenants[namespace] = t
	}
	wasOver := t.used.exceeded() != nil
	t.used.count(t.policies[uid], -1)
	t.used.count(now, 1)
	if t.policies[uid] = now; now == nil {
		if delete(t.policies, uid); len(t.policies) == 0 {
			delete(p.tenants, namespace)
		}
	}
	over := wasOver || t.used.exceeded() != nil
	if now == nil || !over {
		p.setSource(uid, now)
	}
	if !over {
		return
	}
	admitted := newBudget()
	for _, s := range slices.SortedFunc(maps.Values(t.policies), func(a, b *source) int {
		return cmp.Or(a.created.Compare(b.created), strings.Compare(a.key.Name, b.key.Name))
	}) {
		active := p.sources[s.object.UID] == s
		admitted.count(s, 1)
		if limit := admitted.exceeded(); limit != nil {
			if admitted.count(s, -1); active || s == now {
				p.setSource(s.object.UID, s.withoutRules(limit))
			}
		} else if !active {
			p.setSource(s.object.UID, s)
		}
	}
}

// withoutRules returns a policy that still isolates its pods.
func (s source) withoutRules(why error) *source {
	empty := map[policy.Direction][]rule{}
	for d := range s.rules {
		empty[d] = nil
	}
	if s.subject.weight() > 1 { // it would keep its cost
		s.subject.objects = labels.Everything()
		why = fmt.Errorf("%w. Its spec.podSelector is long, so it isolates all pods of the namespace", why)
	}
	s.rules, s.groups, s.errs = empty, nil, []error{why}
	return &s
}
