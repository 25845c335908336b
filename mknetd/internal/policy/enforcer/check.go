package enforcer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// Status says if the maps are correct.
type Status struct {
	Err    error    // the last call's error; nil: all is written
	Closed []string // rules that exceed a limit, one line each
	// Documents has the documents of those rules, as "Kind/name", for each line.
	Documents map[string][]string
}

// Status returns the state after the last call. It returns false if another call is
// running.
func (e *Enforcer) Status() (Status, bool) {
	if !e.mu.TryLock() {
		return Status{}, false
	}
	defer e.mu.Unlock()
	s := Status{Err: e.err, Documents: map[string][]string{}}
	wanted := map[*table]bool{}
	for _, p := range e.points {
		p.tables.note(wanted)
	}
	for _, ep := range e.endpoints {
		if ep.unreadable != nil {
			s.Closed = append(s.Closed, fmt.Sprintf("the own policy of %s allows nothing: %v", ep.Address, ep.unreadable))
		}
	}
	for t := range wanted {
		var documents []string
		for _, r := range t.rules.List {
			if name := r.Policy.String(); len(t.over) > 0 && !slices.Contains(documents, name) {
				documents = append(documents, name)
			}
		}
		for _, over := range t.over {
			line := fmt.Sprintf("%s %s is closed: it %s", strings.Join(documents, " and "), t.rules.Direction, over)
			s.Closed = append(s.Closed, line)
			s.Documents[line] = documents
		}
	}
	slices.Sort(s.Closed)
	return s, true
}

// Rule returns the rule with the number that the programs report for a tier.
func (e *Enforcer) Rule(a netip.Addr, d policy.Direction, tier policy.Tier, place int) (rule policy.Rule, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if ep := e.endpoints[a]; ep != nil {
		for _, r := range ep.rules() {
			if r.Direction == d && r.Tier == tier && 0 <= place && place < len(r.List) {
				return r.List[place], true
			}
		}
	}
	return rule, false
}

// Epochs returns a number for each direction, which changes with the endpoint's rules.
func (e *Enforcer) Epochs(a netip.Addr) [2]uint32 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.points[a].Epoch
}

// CheckEndpoint compares an endpoint's point, tables and identity in the maps with
// those that were written. It returns one line for each difference. For changes that
// could not be written, see Status.
func (e *Enforcer) CheckEndpoint(a netip.Addr) ([]string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.endpoints[a] == nil {
		return []string{"missing: the endpoint's policy is not written yet"}, nil
	}
	return e.compareLocked(a, false)
}

// compareLocked does the same. With forget it also marks the differences, so that the
// next step writes the correct values.
func (e *Enforcer) compareLocked(a netip.Addr, forget bool) (problems []string, err error) {
	have, err := e.kernel.Points().Read(a)
	if err != nil {
		return nil, fmt.Errorf("read the policy point of %s: %w", a, err)
	}
	want, written := e.points[a]
	switch {
	case written && have == nil:
		problems = append(problems, "missing: all packets pass")
	case have != nil && *have != want.Point:
		problems = append(problems, "was changed by another program")
	}
	for _, number := range numbers(want.Point) {
		there, err := e.kernel.HasTable(number)
		if err != nil {
			return nil, fmt.Errorf("look for policy table %d: %w", number, err)
		}
		if !there {
			problems = append(problems, fmt.Sprintf("table %d is missing: packets are dropped", number))
		}
		if in := e.inserted[number]; !there && forget && in.table != nil {
			in.number, e.stale = 0, true
		}
	}
	if forget && len(problems) > 0 {
		e.points[a] = point{}
		e.countLocked(want.Point, -1)
	}
	peer, err := e.kernel.Identities().Read(a)
	if err != nil {
		return nil, fmt.Errorf("read the policy identity of %s: %w", a, err)
	}
	if class := e.identities[a]; peer == nil && class != 0 || peer != nil && peer.Class != class {
		problems = append(problems, "was changed by another program: rules for its groups do not match it")
		if forget {
			e.identities[a] = ^uint32(0) // no address has this class, so the next step writes again
		}
	}
	return problems, nil
}
