package compiler

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// spareItems beyond the limit may wait for the next admit, so that a long list of policies does not
// cause one pass for each.
const spareItems = 8192

// entry is a NetworkPolicy in a ledger.
type entry struct {
	uid           types.UID
	name, version string
	created       time.Time
	items         int
	isolates      []networkingv1.PolicyType

	written  *source // nil: dropped, to save memory
	enforced *source // written, or a form without rules; nil: the ledger's stand-in isolates for it
}

func (e *entry) compare(o *entry) int {
	return cmp.Or(e.created.Compare(o.created), strings.Compare(e.name, o.name), cmp.Compare(e.uid, o.uid))
}

// readPolicy counts before it converts, because the converted rules take many times the memory
// of the object.
func readPolicy(np *networkingv1.NetworkPolicy) *entry {
	e := &entry{
		uid:      np.UID,
		name:     np.Name,
		version:  np.ResourceVersion,
		created:  np.CreationTimestamp.Time,
		items:    itemsOfPolicy(&np.Spec),
		isolates: policyTypes(&np.Spec),
	}
	if e.items <= maxItemsOfPolicy {
		e.written = networkPolicy(np)
		return e
	}
	limit := fmt.Errorf("it has %d items (rules, peers, exceptions, ports and values of selectors), at most %d fit",
		e.items, maxItemsOfPolicy)
	rest := networkingv1.NetworkPolicySpec{PolicyTypes: e.isolates}
	longSubject := itemsOfSelector(&np.Spec.PodSelector) >= valuesOfSelector
	if !longSubject {
		rest.PodSelector = np.Spec.PodSelector
	}
	e.items = itemsOfPolicy(&rest)
	e.written = e.isolating(np.Namespace, rest, refusal(limit, longSubject))
	return e
}

// isolating returns the policy with another spec, which has no rules.
func (e *entry) isolating(namespace string, spec networkingv1.NetworkPolicySpec, why error) *source {
	meta := metav1.ObjectMeta{Namespace: namespace, Name: e.name, UID: e.uid}
	s := networkPolicy(&networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: spec})
	s.errs = []error{why}
	return s
}

// withoutRules returns a form of the policy that still isolates its pods.
func (e *entry) withoutRules(limit error) *source {
	s := *e.written
	longSubject := s.subject.weight() > 1
	why := refusal(limit, longSubject)
	if e.enforced != e.written && e.enforced.errs[0].Error() == why.Error() {
		return e.enforced // its pods need no new rules
	}
	if longSubject { // it would keep its cost
		s.subject.objects = labels.Everything()
	}
	s.errs = []error{why}
	s.groups = nil
	s.rules = map[policy.Direction][]rule{}
	for d := range e.written.rules {
		s.rules[d] = nil
	}
	return &s
}

func refusal(limit error, longSubject bool) error {
	why := fmt.Errorf("the policy allows nothing: %w", limit)
	if longSubject {
		return fmt.Errorf("%w. Its spec.podSelector is long, so it isolates all pods of the namespace", why)
	}
	return why
}

// ledger has the NetworkPolicies of a namespace, and decides in admit which of them are enforced.
type ledger struct {
	namespace string
	byUID     map[types.UID]*entry
	entries   []*entry              // oldest first
	written   usage                 // of those that are not dropped
	tight     bool                  // false: all fit together, so admit would change nothing
	missing   []string              // names of the dropped policies that fit by now
	changes   map[types.UID]*source // of the enforced forms, since the last take
}

func newLedger(namespace string) *ledger {
	return &ledger{
		namespace: namespace,
		byUID:     map[types.UID]*entry{},
		written:   newUsage(),
		changes:   map[types.UID]*source{},
	}
}

func (l *ledger) set(e *entry) {
	l.remove(e.uid)
	i, _ := slices.BinarySearchFunc(l.entries, e, (*entry).compare)
	l.entries = slices.Insert(l.entries, i, e)
	l.byUID[e.uid] = e
	l.enforce(e, e.written)

	l.written.items += e.items
	limit := l.written.add(e.written)
	if limit != nil || l.written.items > maxItemsOfNamespace {
		l.tight = true
	}
	if l.written.items > maxItemsOfNamespace+spareItems {
		l.admit()
	}
}

func (l *ledger) remove(uid types.UID) {
	e := l.byUID[uid]
	if e == nil {
		return
	}
	i, _ := slices.BinarySearchFunc(l.entries, e, (*entry).compare)
	l.entries = slices.Delete(l.entries, i, i+1)
	delete(l.byUID, uid)
	l.drop(e)
}

// take returns the changes since the last call. nil stands for a policy that is gone.
func (l *ledger) take() map[types.UID]*source {
	if l.tight {
		l.admit()
	}
	changes := l.changes
	l.changes = map[types.UID]*source{}
	return changes
}

// admit goes from the oldest policy to the newest, so all nodes choose the same ones, in whichever
// order they arrive. A policy that exceeds a limit together with the older ones allows nothing.
//
// Only admitted policies count for selectors and parts, which cost time. But all count for items,
// which cost memory: from the first policy without room for its items, the ledger keeps only names.
func (l *ledger) admit() {
	l.tight = false
	l.missing = nil
	used := newUsage()
	for _, e := range l.entries {
		used.items += e.items
		if used.items > maxItemsOfNamespace {
			l.drop(e)
			continue
		}
		if e.written == nil {
			l.missing = append(l.missing, e.name)
			continue
		}
		limit := used.add(e.written)
		if limit == nil {
			l.enforce(e, e.written)
			continue
		}
		used.remove(e.written)
		l.enforce(e, e.withoutRules(limit))
		l.tight = true
	}
	standIn := l.standIn()
	l.changes[types.UID("overflow of "+l.namespace)] = standIn
	l.tight = l.tight || standIn != nil
}

// standIn returns one policy that isolates for all dropped ones, or nil. It has the name of the oldest.
func (l *ledger) standIn() *source {
	first := slices.IndexFunc(l.entries, func(e *entry) bool { return e.written == nil })
	if first < 0 {
		return nil
	}
	items := 0
	for _, e := range l.entries[:first+1] {
		items += e.items
	}
	why := errors.New("the policy has room now, but allows nothing until mknetd has read it again")
	if items > maxItemsOfNamespace {
		why = fmt.Errorf("this policy and all newer ones allow nothing, and isolate all pods of the namespace: "+
			"with it the NetworkPolicies there have %d items, at most %d fit", items, maxItemsOfNamespace)
	}
	var spec networkingv1.NetworkPolicySpec
	for _, e := range l.entries[first:] {
		if e.written == nil && len(spec.PolicyTypes) < len(policy.Directions) {
			spec.PolicyTypes = sorted(append(spec.PolicyTypes, e.isolates...))
		}
	}
	return l.entries[first].isolating(l.namespace, spec, why)
}

func (l *ledger) enforce(e *entry, form *source) {
	if e.enforced != form {
		e.enforced = form
		l.changes[e.uid] = form
	}
}

func (l *ledger) drop(e *entry) {
	if e.written == nil {
		return
	}
	l.written.items -= e.items
	l.written.remove(e.written)
	e.written = nil
	l.enforce(e, nil)
}
