package compiler

import (
	"maps"
	"slices"
	"sync"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/wakeup"
)

// Intake keeps the changes of NetworkPolicies until the turn of their namespace. Any goroutine may
// use it, also while the Compiler works.
type Intake struct {
	Changed    wakeup.Signal // a namespace needs a turn
	Incomplete wakeup.Signal // Missing has policies

	mu      sync.Mutex
	ledgers map[string]*ledger // by namespace
	changed map[string]bool    // namespaces for take
}

// NewIntake returns an intake without policies.
func NewIntake() *Intake {
	return &Intake{
		Changed:    wakeup.NewSignal(),
		Incomplete: wakeup.NewSignal(),
		ledgers:    map[string]*ledger{},
		changed:    map[string]bool{},
	}
}

// changeLocked returns the ledger of a namespace, and asks for a turn.
func (in *Intake) changeLocked(namespace string) *ledger {
	if in.ledgers[namespace] == nil {
		in.ledgers[namespace] = newLedger(namespace)
	}
	in.changed[namespace] = true
	in.Changed.Send()
	return in.ledgers[namespace]
}

// Set adds or updates a policy.
func (in *Intake) Set(np *networkingv1.NetworkPolicy) {
	e := readPolicy(np)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.changeLocked(np.Namespace).set(e)
}

// Remove removes a policy.
func (in *Intake) Remove(namespace string, uid types.UID) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.changeLocked(namespace).remove(uid)
}

// RemoveOthers removes the policies that a new list no longer has.
func (in *Intake) RemoveOthers(present map[types.UID]bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for namespace, l := range in.ledgers {
		for uid := range l.byUID {
			if !present[uid] {
				in.changeLocked(namespace).remove(uid)
			}
		}
	}
}

// Reload takes a missing policy. If it has changed meanwhile, it is left to the watch.
func (in *Intake) Reload(np *networkingv1.NetworkPolicy) {
	e := readPolicy(np)
	in.mu.Lock()
	defer in.mu.Unlock()
	if l := in.ledgers[np.Namespace]; l != nil {
		if known := l.byUID[e.uid]; known != nil && known.written == nil && known.version == e.version {
			in.changeLocked(np.Namespace).set(e)
		}
	}
}

func (in *Intake) changedNamespaces() []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Collect(maps.Keys(in.changed))
}

// take returns the changes of a namespace for Compiler.takePolicies.
func (in *Intake) take(namespace string) map[types.UID]*source {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.changed[namespace] {
		return nil
	}
	delete(in.changed, namespace)
	l := in.ledgers[namespace]
	changes := l.take()
	if len(l.entries) == 0 {
		delete(in.ledgers, namespace)
	}
	if len(l.missing) > 0 {
		in.Incomplete.Send()
	}
	return changes
}

// Missing returns the names of the dropped policies that have room by now, by namespace.
func (in *Intake) Missing() map[string][]string {
	in.mu.Lock()
	defer in.mu.Unlock()
	names := map[string][]string{}
	for namespace, l := range in.ledgers {
		if len(l.missing) > 0 {
			names[namespace] = l.missing
		}
	}
	return names
}
