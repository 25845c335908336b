package compiler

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
	// goes through them for each of its pods.
	maxParts = 65536
)

var (
	errSelectors = fmt.Errorf("the policy allows nothing: the NetworkPolicies of a namespace can have %d different selectors of peers, %d of them for several namespaces, and as many for each other namespace. A selector counts once more for each %d values", maxSelectors, maxWideSelectors, valuesOfSelector)
	errParts     = fmt.Errorf("the policy allows nothing: the NetworkPolicies of a namespace can have %d rules, ports and values of spec.podSelector in all", maxParts)
)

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
	refused  map[types.UID]bool
	used     budget // by all of them
}

// budget counts the policies that use each selector.
type budget struct {
	users            map[string]int
	wide             map[string]int // selectors by the other namespace; the empty name: several
	selectors, parts int
	tooWide          int // sum of all that wide has beyond the limit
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
			b.tooWide += max(b.wide[to]+weight, maxWideSelectors) - max(b.wide[to], maxWideSelectors)
			if b.wide[to] += weight; b.wide[to] == 0 {
				delete(b.wide, to)
			}
		}
	}
}

// exceeded returns the limit that the policies exceed, or nil.
func (b *budget) exceeded() error {
	switch {
	case b.selectors > maxSelectors || b.tooWide > 0:
		return errSelectors
	case b.parts > maxParts:
		return errParts
	}
	return nil
}

// admit notes changes of policies, and returns those of their enforced forms. If the namespace
// exceeds a limit, its oldest policies win, so all nodes choose the same ones.
func (t *tenant) admit(changes map[types.UID]*source) map[types.UID]*source {
	wasOver := t.used.exceeded() != nil
	for uid, now := range changes {
		t.used.count(t.policies[uid], -1)
		t.used.count(now, 1)
		delete(t.refused, uid)
		if t.policies[uid] = now; now == nil {
			delete(t.policies, uid)
		}
	}
	if !wasOver && t.used.exceeded() == nil {
		return changes
	}
	admitted, enforced := newBudget(), maps.Clone(changes)
	for _, uid := range slices.SortedFunc(maps.Keys(t.policies), func(x, y types.UID) int {
		a, b := t.policies[x], t.policies[y]
		return cmp.Or(a.created.Compare(b.created), strings.Compare(a.key.Name, b.key.Name))
	}) {
		s := t.policies[uid]
		active := !t.refused[uid]
		admitted.count(s, 1)
		if limit := admitted.exceeded(); limit != nil {
			if admitted.count(s, -1); active || changes[uid] != nil {
				enforced[uid] = s.withoutRules(limit)
				t.refused[uid] = true
			}
		} else if !active {
			enforced[uid] = s
			delete(t.refused, uid)
		}
	}
	return enforced
}

func withLongSubject(why error) error {
	return fmt.Errorf("%w. Its spec.podSelector is long, so it isolates all pods of the namespace", why)
}

// withoutRules returns a policy that still isolates its pods.
func (s source) withoutRules(why error) *source {
	empty := map[policy.Direction][]rule{}
	for d := range s.rules {
		empty[d] = nil
	}
	if s.subject.weight() > 1 { // it would keep its cost
		s.subject.objects = labels.Everything()
		why = withLongSubject(why)
	}
	s.rules, s.groups, s.errs = empty, nil, []error{why}
	return &s
}
