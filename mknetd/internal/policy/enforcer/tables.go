package enforcer

import (
	"fmt"

	"golang.org/x/sync/errgroup"

	"mknet/mknetd/internal/kernel/datapath/classifier"
	"mknet/spec/policy"
)

// numberLocked returns the table's number, and inserts the table if it is not in the
// kernel.
func (e *Enforcer) numberLocked(t *table) (uint32, error) {
	insert, err := e.compileLocked(t)
	if insert != nil {
		err = insert()
	}
	return t.number, err
}

// compileLocked returns the step that inserts the table, or nil if the kernel needs nothing.
func (e *Enforcer) compileLocked(t *table) (insert func() error, _ error) {
	if t.number != 0 {
		return nil, nil
	}
	hash, err := e.hashLocked(t.domains)
	if err != nil {
		return nil, err
	}
	if len(t.rules.List) == 0 {
		if t.rules.Default == policy.Deny {
			t.number = closed
		}
		return nil, nil
	}
	clear(t.gone)
	t.builds++
	e.lag.caughtUp(t, len(e.lag.tables[t]))
	var size classifier.Size
	var compiled []byte
	if size, compiled, t.over = classifier.Compile(t.rules, e.classes, hash); size == classifier.Closed {
		t.number = closed
		return nil, nil
	}
	number := size.Number(e.nextLocked())
	e.inserted[number], e.unused[number] = &inserted{table: t}, true
	return func() error {
		if err := e.kernel.InsertTable(number, compiled); err != nil {
			return fmt.Errorf("insert a table of %d rules: %w", len(t.rules.List), err)
		}
		t.number = number
		return nil
	}, nil
}

// insertOwnLocked inserts the missing tables of own policies side by side. Many kernels wait for an
// RCU grace period in each insertion (kernel/bpf/syscall.c: maybe_wait_bpf_programs), and a start
// has thousands. After an error, pointLocked tries again and reports it.
func (e *Enforcer) insertOwnLocked() {
	var work errgroup.Group
	work.SetLimit(32)
	seen := map[*table]bool{}
	for _, ep := range e.endpoints {
		for _, tiers := range ep.documents.tables {
			if t := tiers[policy.TierGroups]; t != nil && t.own && !seen[t] {
				seen[t] = true
				if insert, _ := e.compileLocked(t); insert != nil {
					work.Go(insert)
				}
			}
		}
	}
	_ = work.Wait()
}
