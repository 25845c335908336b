package compiler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"mknet/spec/policy"
)

// An item is an element of any list in a NetworkPolicy. It takes at most about 600 bytes on each node.
const (
	maxItemsOfPolicy    = 32768
	maxItemsOfNamespace = 131072
	itemsOfEmptyPolicy  = 8
)

var errItems = fmt.Errorf("this policy and all newer ones allow nothing, and isolate all pods of the namespace: its NetworkPolicies can have %d items in all", maxItemsOfNamespace)

func itemsOfPolicy(spec *networkingv1.NetworkPolicySpec) int {
	count := itemsOfEmptyPolicy + itemsOfSelector(&spec.PodSelector)
	for _, r := range spec.Ingress {
		count += 1 + len(r.Ports) + itemsOfPeers(r.From)
	}
	for _, r := range spec.Egress {
		peers := itemsOfPeers(r.To)
		count += 1 + len(r.Ports) + peers
		for _, p := range r.Ports {
			if p.Port != nil && p.Port.Type == intstr.String { // it makes a group of each peer
				count += max(1, peers)
			}
		}
	}
	return count
}

func itemsOfPeers(list []networkingv1.NetworkPolicyPeer) (count int) {
	for _, p := range list {
		count += 1 + itemsOfSelector(p.NamespaceSelector) + itemsOfSelector(p.PodSelector)
		if p.IPBlock != nil {
			count += len(p.IPBlock.Except)
		}
	}
	return count
}

func itemsOfSelector(s *metav1.LabelSelector) int {
	if s == nil {
		return 0
	}
	count := len(s.MatchLabels)
	for _, e := range s.MatchExpressions {
		count += max(1, len(e.Values))
	}
	return count
}

// entry is all that mknetd keeps of a NetworkPolicy beyond the limit of its namespace.
type entry struct {
	uid           types.UID
	name, version string
	created       time.Time
	items         int
	isolates      []networkingv1.PolicyType
	loaded        bool // Policies has the rules, or gets them with ledger.take
}

func (e *entry) compare(o *entry) int {
	return cmp.Or(e.created.Compare(o.created), strings.Compare(e.name, o.name), cmp.Compare(e.uid, o.uid))
}

// readPolicy counts before it converts, because the converted rules take many times the memory
// of the object.
func readPolicy(np *networkingv1.NetworkPolicy) (*entry, *source) {
	e := &entry{
		uid: np.UID, name: np.Name, version: np.ResourceVersion, created: np.CreationTimestamp.Time,
		items: itemsOfPolicy(&np.Spec), isolates: policyTypes(&np.Spec),
	}
	if e.items <= maxItemsOfPolicy {
		return e, networkPolicy(np)
	}
	why := fmt.Errorf("the policy allows nothing: it has %d items (rules, peers, exceptions, ports and values of selectors), at most %d fit", e.items, maxItemsOfPolicy)
	rest := networkingv1.NetworkPolicySpec{PodSelector: np.Spec.PodSelector, PolicyTypes: e.isolates}
	if itemsOfSelector(&rest.PodSelector) >= valuesOfSelector {
		rest.PodSelector, why = metav1.LabelSelector{}, withLongSubject(why)
	}
	e.items = itemsOfPolicy(&rest)
	return e, e.refused(np.Namespace, rest, why)
}

// refused returns the policy with a spec that only isolates.
func (e *entry) refused(namespace string, spec networkingv1.NetworkPolicySpec, why error) *source {
	s := networkPolicy(&networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: e.name, UID: e.uid, CreationTimestamp: metav1.NewTime(e.created)}, Spec: spec,
	})
	s.errs = []error{why}
	return s
}

// ledger decides which NetworkPolicies of a namespace mknetd keeps in memory: the oldest, up to
// the first that does not fit. So all nodes choose the same ones, in whichever order they arrive.
type ledger struct {
	byUID    map[types.UID]*entry
	entries  []*entry // oldest first
	fit      int      // so many of them fit
	items    int      // of those
	changes  map[types.UID]*source
	tenant   tenant
	overflow bool // at the last take
}

func newLedger() *ledger {
	return &ledger{byUID: map[types.UID]*entry{}, changes: map[types.UID]*source{}, tenant: tenant{map[types.UID]*source{}, map[types.UID]bool{}, newBudget()}}
}

// set replaces or, with nil, removes a policy.
func (l *ledger) set(uid types.UID, now *entry, rules *source) {
	if before := l.byUID[uid]; before != nil {
		i, _ := slices.BinarySearchFunc(l.entries, before, (*entry).compare)
		if l.entries = slices.Delete(l.entries, i, i+1); i < l.fit {
			l.fit, l.items = l.fit-1, l.items-before.items
		}
		delete(l.byUID, uid)
		l.unload(before)
	}
	place := len(l.entries)
	if now != nil {
		place, _ = slices.BinarySearchFunc(l.entries, now, (*entry).compare)
		if l.entries, l.byUID[uid] = slices.Insert(l.entries, place, now), now; place < l.fit {
			l.fit, l.items = l.fit+1, l.items+now.items
		}
	}
	for ; l.items > maxItemsOfNamespace; l.fit-- {
		l.items -= l.entries[l.fit-1].items
		l.unload(l.entries[l.fit-1])
	}
	for ; l.fit < len(l.entries) && l.items+l.entries[l.fit].items <= maxItemsOfNamespace; l.fit++ {
		l.items += l.entries[l.fit].items
	}
	if place < l.fit {
		now.loaded, l.changes[uid] = true, rules
	}
}

func (l *ledger) unload(e *entry) {
	if e.loaded {
		e.loaded, l.changes[e.uid] = false, nil
	}
}

// missing returns the names of the policies that fit by now, and whose rules were dropped.
func (l *ledger) missing() (names []string) {
	for _, e := range l.entries[:l.fit] {
		if !e.loaded {
			names = append(names, e.name)
		}
	}
	return names
}

// take returns the changes since the last call. One policy stands for all that are not loaded.
func (l *ledger) take(namespace string) map[types.UID]*source {
	var first *entry
	var spec networkingv1.NetworkPolicySpec
	for _, e := range l.entries {
		if !e.loaded && len(spec.PolicyTypes) < len(policy.Directions) {
			first, spec.PolicyTypes = cmp.Or(first, e), sorted(append(spec.PolicyTypes, e.isolates...))
		}
	}
	changes, standIn := l.changes, types.UID("overflow of "+namespace)
	if first != nil {
		changes[standIn] = first.refused(namespace, spec, errItems)
	} else if l.overflow {
		changes[standIn] = nil
	}
	l.changes, l.overflow = map[types.UID]*source{}, first != nil
	return changes
}
