package enforcer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/kernel/datapath/classifier"
	"mknet/spec/policy"
)

// A new class needs each table again that names one of its groups. A tenant can have hundreds,
// and each takes milliseconds. So one write makes only promptTables small ones of each namespace.
// The others lag, and are made without the lock. Until then a new address misses their rules, which
// only allow. An address that has a class keeps it, or it would lose its connections.
const promptTables = 8

// promptCost says for how many small tables one of each size counts.
var promptCost = [...]int{classifier.Closed: promptTables + 1, classifier.Small: 1, classifier.Medium: 4, classifier.Large: promptTables + 1}

// tenant returns the namespace of a table's NetworkPolicies, or "" for other rules.
func (t *table) tenant() string {
	if t.rules.Tier != policy.TierNetwork || len(t.rules.List) == 0 {
		return ""
	}
	namespace, _, _ := strings.Cut(t.rules.List[0].Policy.Name, "/")
	return namespace
}

// addClassLocked marks the tables that must be made again for a new class. spent has the cost of
// this write by namespace.
func (e *Enforcer) addClassLocked(class uint32, spent map[string]int) {
	for _, t := range e.tables {
		if t.number == 0 || !t.names(e.classes[class]) {
			continue
		}
		tenant, cost := t.tenant(), promptCost[classifier.SizeOf(t.number)]
		if tenant != "" && spent[tenant]+cost > promptTables {
			e.lagging[t] = append(e.lagging[t], class)
			e.lacked[class]++
			e.sweepSoon()
			continue
		}
		spent[tenant] += cost
		t.number, e.stale = 0, true
	}
}

// caughtUpLocked notes that a table no longer lacks its first n classes.
func (e *Enforcer) caughtUpLocked(t *table, n int) {
	for _, class := range e.lagging[t][:n] {
		if e.lacked[class]--; e.lacked[class] == 0 {
			delete(e.lacked, class)
		}
	}
	if e.lagging[t] = e.lagging[t][n:]; len(e.lagging[t]) == 0 {
		delete(e.lagging, t)
	}
}

// waitsLocked returns true if the address keeps its class until all tables know the new one.
func (e *Enforcer) waitsLocked(a netip.Addr, class uint32) bool {
	before := e.identities[a]
	return e.lacked[class] > 0 && before != class && e.classes[before] != nil
}

// advanceLocked gives an address that waits the newest of its overtaken classes that all tables
// know. Otherwise a pod could keep its old rights for ever, by changing its labels all the time.
func (e *Enforcer) advanceLocked(a netip.Addr) error {
	for i, class := range slices.Backward(e.overtaken[a]) {
		if e.lacked[class] == 0 {
			e.overtaken[a] = e.overtaken[a][i:]
			return e.identityLocked(a, class)
		}
	}
	return nil
}

// awaitedLocked returns the classes that addresses will get.
func (e *Enforcer) awaitedLocked() map[uint32]bool {
	awaited := map[uint32]bool{}
	for a, class := range e.waiting {
		awaited[class] = true
		for _, earlier := range e.overtaken[a] {
			awaited[earlier] = true
		}
	}
	return awaited
}

// hurryLocked ends all lagging if new rules of an administrator would miss an address that waits.
// They may deny its new group in place of an old one.
func (e *Enforcer) hurryLocked(wanted map[netip.Addr]uint32) {
	if len(e.lagging) == 0 {
		return
	}
	for _, t := range e.tables {
		if t.builds > 0 || t.tenant() != "" || !e.missesLocked(t, wanted) {
			continue
		}
		for late, classes := range e.lagging {
			e.caughtUpLocked(late, len(classes))
			late.number, e.stale = 0, true
		}
	}
}

// missesLocked returns true if the table names a group that an address waits to join or to leave.
func (e *Enforcer) missesLocked(t *table, wanted map[netip.Addr]uint32) bool {
	for group := range t.groups {
		has := func(class uint32) bool {
			_, found := slices.BinarySearch(e.classes[class], group)
			return found
		}
		for a, class := range wanted {
			differs := func(earlier uint32) bool { return has(earlier) != has(class) }
			if e.waitsLocked(a, class) && (differs(e.identities[a]) || slices.ContainsFunc(e.overtaken[a], differs)) {
				return true
			}
		}
	}
	return false
}

// CatchUp returns when all addresses have the groups of earlier calls. Other calls go on meanwhile.
func (e *Enforcer) CatchUp() error {
	return e.catchUp(func(*table) bool { return true })
}

// catchUp makes some of the lagging tables again. It calls needed with the lock.
func (e *Enforcer) catchUp(needed func(*table) bool) (first error) {
	e.mu.Lock()
	late := slices.DeleteFunc(slices.Collect(maps.Keys(e.lagging)), func(t *table) bool { return !needed(t) })
	e.mu.Unlock()
	for _, t := range late {
		first = cmp.Or(first, e.remake(t), e.deleteRetired())
	}
	return first
}

// remake compiles and inserts a lagging table without the lock.
func (e *Enforcer) remake(t *table) error {
	t.remaking.Lock()
	defer t.remaking.Unlock()
	e.mu.Lock()
	defer e.mu.Unlock()
	k, old, lacked := e.kernel, t.number, len(e.lagging[t])
	if old == 0 || lacked == 0 { // a point that needs the table compiles it
		e.caughtUpLocked(t, lacked)
		return e.writeLocked()
	}
	classes, unique, builds := maps.Clone(e.classes), e.nextLocked(), t.builds

	e.mu.Unlock()
	size, compiled, over := classifier.Compile(t.rules, classes, nil) // NetworkPolicies have no domains
	number, err := closed, error(nil)
	if size != classifier.Closed {
		number = size.Number(unique)
		err = k.InsertTable(number, compiled)
	}
	e.mu.Lock()

	if number != closed {
		e.inserted[number], e.unused[number] = &inserted{table: t}, true
	}
	switch {
	case err != nil: // the usual way tries again, and reports to health
		t.number = 0
		err = fmt.Errorf("insert a table of %d rules: %w", len(t.rules.List), err)
	case t.number == old && t.builds == builds: // no other call has made it meanwhile
		t.number, t.over = number, over
		maps.DeleteFunc(t.gone, func(class uint32, _ []string) bool { return classes[class] == nil })
		e.caughtUpLocked(t, lacked)
	}
	return cmp.Or(e.reconcileLocked(), err)
}
