package enforcer

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// promptTables is for how many tables of one other namespace a new pod waits. A tenant can have
// hundreds that name all pods of the cluster, and each takes milliseconds. The rest lag until Sweep.
// That opens nothing, because NetworkPolicies only allow.
const promptTables = 8

// tenant returns the namespace of a table's NetworkPolicies, or "" for other rules.
func (t *table) tenant() string {
	if t.rules.Tier != policy.TierNetwork || len(t.rules.List) == 0 {
		return ""
	}
	namespace, _, _ := strings.Cut(t.rules.List[0].Policy.Name, "/")
	return namespace
}

// mayLagLocked returns true if the table can learn the class of an address later. An address that
// has a class already would lose its connections.
func (e *Enforcer) mayLagLocked(t *table, a netip.Addr) bool {
	ep := e.endpoints[a]
	return e.identities[a] == 0 && t.tenant() != "" && (ep == nil || ep.Namespace != t.tenant())
}

// addClassLocked marks the tables that must be made again for the new class of an address.
func (e *Enforcer) addClassLocked(a netip.Addr, class uint32) {
	prompt := map[string]int{}
	for _, t := range e.tables {
		switch {
		case t.gone[class]: // a tenant can choose groups that have the number of a deleted class
		case !t.names(e.classes[class]):
			continue
		case t.number != 0 && e.mayLagLocked(t, a):
			if prompt[t.tenant()]++; prompt[t.tenant()] > promptTables {
				e.lagging[t] = append(e.lagging[t], class)
				e.sweepSoon()
				continue
			}
		}
		t.number, e.stale = 0, true
	}
}

// joinClassLocked does the same if another address has brought the class.
func (e *Enforcer) joinClassLocked(a netip.Addr, class uint32) {
	for t, lacked := range e.lagging {
		if e.identities[a] != class && slices.Contains(lacked, class) && !e.mayLagLocked(t, a) {
			t.number, e.stale = 0, true
		}
	}
}

// catchUp makes the lagging tables again. Other calls get the lock between two tables.
func (e *Enforcer) catchUp() (err error) {
	e.mu.Lock()
	lagging := slices.Collect(maps.Keys(e.lagging))
	e.mu.Unlock()
	for _, t := range lagging {
		e.mu.Lock()
		if e.lagging[t] != nil {
			delete(e.lagging, t)
			t.number = 0
			err = e.reconcileLocked() // it also repeats the steps that have failed before
		}
		e.mu.Unlock()
	}
	return err
}
