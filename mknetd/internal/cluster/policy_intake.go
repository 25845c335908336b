package cluster

import (
	"maps"
	"slices"
	"sync"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
)

// intake is the store of the watch for NetworkPolicies. It keeps their changes until the turn of
// their namespace. Take its lock after Node.policyMu.
type intake struct {
	mu      sync.Mutex
	ledgers map[string]*ledger // by namespace
	changed map[string]bool    // namespaces for take
	lacking map[string]bool    // namespaces that may have a missing policy

	listed, toEnforce, toFetch chan struct{}
}

func newIntake() *intake {
	return &intake{
		ledgers: map[string]*ledger{}, changed: map[string]bool{}, lacking: map[string]bool{},
		listed: make(chan struct{}, 1), toEnforce: make(chan struct{}, 1), toFetch: make(chan struct{}, 1),
	}
}

func (in *intake) setLocked(namespace string, uid types.UID, e *entry, rules *source) {
	if in.ledgers[namespace] == nil {
		in.ledgers[namespace] = newLedger()
	}
	in.ledgers[namespace].set(uid, e, rules)
	in.changed[namespace] = true
	wake(in.toEnforce)
}

// note reads a policy, and returns only its identity, so that a list never has all policies in memory.
func (in *intake) note(np *networkingv1.NetworkPolicy) runtime.Object {
	e, rules := readPolicy(np)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.setLocked(np.Namespace, np.UID, e, rules)
	return &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Namespace: np.Namespace, Name: np.Name, UID: np.UID}}
}

// reload takes a missing policy. If it has changed meanwhile, it is left to the watch.
func (in *intake) reload(np *networkingv1.NetworkPolicy) {
	e, rules := readPolicy(np)
	in.mu.Lock()
	defer in.mu.Unlock()
	if l := in.ledgers[np.Namespace]; l != nil {
		if known := l.byUID[e.uid]; known != nil && !known.loaded && known.version == e.version {
			in.setLocked(np.Namespace, e.uid, e, rules)
		}
	}
}

func (in *intake) changedNamespaces() []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Collect(maps.Keys(in.changed))
}

// take returns the changes of a namespace for Policies.setTenant.
func (in *intake) take(namespace string) map[types.UID]*source {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.changed[namespace] {
		return nil
	}
	delete(in.changed, namespace)
	l := in.ledgers[namespace]
	if len(l.entries) == 0 {
		delete(in.ledgers, namespace)
	} else if l.missing() != nil {
		in.lacking[namespace] = true
		wake(in.toFetch)
	}
	return l.take(namespace)
}

// missing returns the names of the missing policies, by namespace.
func (in *intake) missing() map[string][]string {
	in.mu.Lock()
	defer in.mu.Unlock()
	names := map[string][]string{}
	for namespace := range in.lacking {
		if l := in.ledgers[namespace]; l != nil && l.missing() != nil {
			names[namespace] = l.missing()
		} else {
			delete(in.lacking, namespace)
		}
	}
	return names
}

// Add and the methods below implement cache.TransformingStore.
func (in *intake) Add(object any) error {
	in.note(object.(*networkingv1.NetworkPolicy))
	return nil
}

func (in *intake) Update(object any) error { return in.Add(object) }

func (in *intake) Delete(object any) error {
	o := object.(metav1.Object)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.setLocked(o.GetNamespace(), o.GetUID(), nil, nil)
	return nil
}

// Replace gets the results of note, so it only removes the other policies.
func (in *intake) Replace(list []any, _ string) error {
	present := make(map[types.UID]bool, len(list))
	for _, object := range list {
		present[object.(metav1.Object).GetUID()] = true
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	for namespace, l := range in.ledgers {
		for uid := range l.byUID {
			if !present[uid] {
				in.setLocked(namespace, uid, nil, nil)
			}
		}
	}
	wake(in.listed)
	return nil
}

func (in *intake) Resync() error { return nil }

func (in *intake) Transformer() cache.TransformFunc {
	return func(object any) (any, error) {
		if np, whole := object.(*networkingv1.NetworkPolicy); whole {
			return in.note(np), nil
		}
		return object, nil
	}
}
