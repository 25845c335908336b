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

// lag has all work that the enforcer has put off.
//
// Invariant: lacked counts the entries of tables. After each write, an address that has a class
// waits exactly if some table lacks its new one. So if no table lags, no address waits.
type lag struct {
	tables    map[*table][]uint32     // the classes that a table lacks, oldest first
	lacked    map[uint32]int          // number of tables that lack each class
	waiting   map[netip.Addr]uint32   // the classes that addresses get when no table lacks them
	overtaken map[netip.Addr][]uint32 // earlier values of waiting, oldest first; see advanceLocked
}

func newLag() lag {
	return lag{
		tables:    map[*table][]uint32{},
		lacked:    map[uint32]int{},
		waiting:   map[netip.Addr]uint32{},
		overtaken: map[netip.Addr][]uint32{},
	}
}

func (l *lag) add(t *table, class uint32) {
	l.tables[t] = append(l.tables[t], class)
	l.lacked[class]++
}

// caughtUp notes that a table no longer lacks its first n classes.
func (l *lag) caughtUp(t *table, n int) {
	for _, class := range l.tables[t][:n] {
		l.lacked[class]--
		if l.lacked[class] == 0 {
			delete(l.lacked, class)
		}
	}
	l.tables[t] = l.tables[t][n:]
	if len(l.tables[t]) == 0 {
		delete(l.tables, t)
	}
}

// awaited returns the classes that addresses will get.
func (l *lag) awaited() map[uint32]bool {
	awaited := map[uint32]bool{}
	for a, class := range l.waiting {
		awaited[class] = true
		for _, earlier := range l.overtaken[a] {
			awaited[earlier] = true
		}
	}
	return awaited
}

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
		tenant := t.tenant()
		cost := promptCost[classifier.SizeOf(t.number)]
		if tenant != "" && spent[tenant]+cost > promptTables {
			e.lag.add(t, class)
			e.sweepSoon()
			continue
		}
		spent[tenant] += cost
		t.number = 0
		e.stale = true
	}
}

// waitsLocked returns true if the address keeps its class until all tables know the new one.
func (e *Enforcer) waitsLocked(a netip.Addr, class uint32) bool {
	before := e.identities[a]
	return e.lag.lacked[class] > 0 && before != class && e.classes[before] != nil
}

// advanceLocked gives an address that waits the newest of its overtaken classes that all tables
// know. Otherwise a pod could keep its old rights for ever, by changing its labels all the time.
func (e *Enforcer) advanceLocked(a netip.Addr) error {
	for i, class := range slices.Backward(e.lag.overtaken[a]) {
		if e.lag.lacked[class] == 0 {
			e.lag.overtaken[a] = e.lag.overtaken[a][i:]
			return e.identityLocked(a, class)
		}
	}
	return nil
}

// hurryLocked ends all lagging if new rules of an administrator would miss an address that waits.
// They may deny its new group in place of an old one.
func (e *Enforcer) hurryLocked(wanted map[netip.Addr]uint32) {
	if len(e.lag.tables) == 0 {
		return
	}
	for _, t := range e.tables {
		if t.builds > 0 || t.tenant() != "" || !e.missesLocked(t, wanted) {
			continue
		}
		for late, classes := range e.lag.tables {
			e.lag.caughtUp(late, len(classes))
			late.number = 0
			e.stale = true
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
			if e.waitsLocked(a, class) && (differs(e.identities[a]) || slices.ContainsFunc(e.lag.overtaken[a], differs)) {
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
	late := slices.DeleteFunc(slices.Collect(maps.Keys(e.lag.tables)), func(t *table) bool { return !needed(t) })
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
	k := e.kernel
	old := t.number
	lacked := len(e.lag.tables[t])
	if old == 0 || lacked == 0 { // a point that needs the table compiles it
		e.lag.caughtUp(t, lacked)
		return e.writeLocked()
	}
	classes := maps.Clone(e.classes)
	unique := e.nextLocked()
	builds := t.builds

	e.mu.Unlock()
	size, compiled, over := classifier.Compile(t.rules, classes, nil) // NetworkPolicies have no domains
	number := closed
	var err error
	if size != classifier.Closed {
		number = size.Number(unique)
		err = k.InsertTable(number, compiled)
	}
	e.mu.Lock()

	if number != closed {
		e.inserted[number] = &inserted{table: t}
		e.unused[number] = true
	}
	switch {
	case err != nil: // the usual way tries again, and reports to health
		t.number = 0
		err = fmt.Errorf("insert a table of %d rules: %w", len(t.rules.List), err)
	case t.number == old && t.builds == builds: // no other call has made it meanwhile
		t.number = number
		t.over = over
		maps.DeleteFunc(t.gone, func(class uint32, _ []string) bool { return classes[class] == nil })
		e.lag.caughtUp(t, lacked)
	}
	return cmp.Or(e.reconcileLocked(), err)
}
