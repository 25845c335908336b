package enforcer

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
)

// countLocked changes the number of points that use p's tables.
func (e *Enforcer) countLocked(p Point, n int) {
	for _, number := range numbers(p) {
		e.inserted[number].points += n
		if e.inserted[number].points > 0 {
			delete(e.unused, number)
		} else {
			e.unused[number] = true
		}
	}
}

// forgetLocked forgets rules that no endpoint uses.
func (e *Enforcer) forgetLocked() {
	wanted := map[*table]bool{}
	for _, l := range e.documents {
		l.tables.note(wanted)
	}
	for _, l := range e.pods {
		l.tables.note(wanted)
	}
	for _, ep := range e.endpoints {
		ep.pod.tables.note(wanted)
		ep.documents.tables.note(wanted)
	}
	maps.DeleteFunc(e.tables, func(_ [sha256.Size]byte, t *table) bool { return !wanted[t] })
}

// spareClasses limits the empty classes that changing labels leave if no table changes.
const spareClasses = 1024

// sweepLocked deletes unused tables and classes. It first waits until no program can
// still read them.
func (e *Enforcer) sweepLocked() error {
	waited := false
	for number := range e.unused {
		in := e.inserted[number]
		if in.table != nil && in.number == number {
			in.number = 0
		}
		if in.table != nil && (in.own || in.tenant() != "") {
			e.retireLocked(number)
			continue
		}
		if !waited {
			if err := e.kernel.Barrier(); err != nil {
				return fmt.Errorf("wait for running eBPF programs: %w", err)
			}
			waited = true
		}
		if err := e.kernel.DeleteTable(number); err != nil {
			return fmt.Errorf("delete policy table %d: %w", number, err)
		}
		delete(e.inserted, number)
		delete(e.unused, number)
	}
	if (waited || len(e.classes) > e.swept+spareClasses) && len(e.changed) == 0 {
		e.sweepClassesLocked()
	}
	return nil
}

func (e *Enforcer) sweepClassesLocked() {
	maps.DeleteFunc(e.members, func(_ uint32, addresses int) bool { return addresses == 0 })
	awaited := e.lag.awaited()
	for number := range e.classes {
		if e.members[number] == 0 && e.lag.lacked[number] == 0 && !awaited[number] {
			e.deleteClassLocked(number)
		}
	}
	e.swept = len(e.classes)
}

func (e *Enforcer) deleteClassLocked(number uint32) {
	for _, t := range e.tables {
		if t.number != 0 && t.names(e.classes[number]) {
			t.gone[number] = e.classes[number]
		}
	}
	delete(e.classes, number)
}

// retireLocked leaves tables to Sweep, because the wait for the kernel takes longer than all
// the rest of setting an own policy, and a tenant can replace many tables.
func (e *Enforcer) retireLocked(numbers ...uint32) {
	for _, number := range numbers {
		delete(e.inserted, number)
		delete(e.unused, number)
	}
	e.retired = append(e.retired, numbers...)
	e.sweepSoon()
}

func (e *Enforcer) sweepSoon() {
	e.toSweep.Send()
}

// Retired returns a channel that has a value if Sweep has work.
func (e *Enforcer) Retired() <-chan struct{} { return e.toSweep }

// Sweep frees retired tables, and makes lagging ones again.
func (e *Enforcer) Sweep() error { return errors.Join(e.CatchUp(), e.deleteRetired()) }

// deleteRetired waits for the kernel without the lock.
func (e *Enforcer) deleteRetired() error {
	e.mu.Lock()
	k, left := e.kernel, e.retired
	e.retired = nil
	e.forgetLocked()
	if len(left) > 0 && len(e.changed) == 0 {
		e.sweepClassesLocked()
	}
	e.mu.Unlock()
	err := k.Barrier()
	for err == nil && len(left) > 0 {
		if err = k.DeleteTable(left[0]); err == nil {
			left = left[1:]
		}
	}
	if err != nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.retireLocked(left...)
	}
	return err
}
