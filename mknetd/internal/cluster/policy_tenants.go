package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// Each node matches each selector against the pods that it may select. Without limits, the
// NetworkPolicies of one namespace could take the memory and CPU of every node.
const (
	maxSelectors     = 4096 // different ones in a namespace
	maxWideSelectors = 256  // of these, those that do not name a single namespace
)

var errSelectors = fmt.Errorf("the policy allows nothing: the NetworkPolicies of a namespace can have %d different selectors of peers, %d of them for several namespaces", maxSelectors, maxWideSelectors)

// tenant has the NetworkPolicies of a namespace as they are written.
type tenant struct {
	policies map[types.UID]*source
	used     budget // by all of them
}

// budget counts the policies that use each selector.
type budget struct {
	users map[string]int
	wide  int
}

func (b *budget) count(s *source, change int) {
	if s == nil {
		return
	}
	for name, selector := range s.groups {
		before := b.users[name]
		if b.users[name] += change; b.users[name] == 0 {
			delete(b.users, name)
		}
		if _, single := selector.namespaces.RequiresExactMatch(corev1.LabelMetadataName); !single && min(before, before+change) == 0 {
			b.wide += change
		}
	}
}

func (b *budget) exceeded() bool { return len(b.users) > maxSelectors || b.wide > maxWideSelectors }

// setTenantPolicy sets or, with nil, removes a NetworkPolicy. If the namespace exceeds a
// limit, its oldest policies win, so all nodes choose the same ones.
func (p *Policies) setTenantPolicy(namespace string, uid types.UID, now *source) {
	t := p.tenants[namespace]
	if t == nil {
		t = &tenant{map[types.UID]*source{}, budget{users: map[string]int{}}}
		p.tenants[namespace] = t
	}
	wasOver := t.used.exceeded()
	t.used.count(t.policies[uid], -1)
	t.used.count(now, 1)
	if t.policies[uid] = now; now == nil {
		if delete(t.policies, uid); len(t.policies) == 0 {
			delete(p.tenants, namespace)
		}
	}
	over := wasOver || t.used.exceeded()
	if now == nil || !over {
		p.setSource(uid, now)
	}
	if !over {
		return
	}
	admitted := budget{users: map[string]int{}}
	for _, s := range slices.SortedFunc(maps.Values(t.policies), func(a, b *source) int {
		return cmp.Or(a.created.Compare(b.created), strings.Compare(a.key.Name, b.key.Name))
	}) {
		active := p.sources[s.object.UID] == s
		if admitted.count(s, 1); admitted.exceeded() {
			if admitted.count(s, -1); active || s == now {
				p.setSource(s.object.UID, s.withoutRules())
			}
		} else if !active {
			p.setSource(s.object.UID, s)
		}
	}
}

// withoutRules returns a policy that still isolates its pods.
func (s source) withoutRules() *source {
	empty := map[policy.Direction][]rule{}
	for d := range s.rules {
		empty[d] = nil
	}
	s.rules, s.groups, s.errs = empty, nil, []error{errSelectors}
	return &s
}
