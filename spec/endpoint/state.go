package endpoint

import (
	"fmt"
	"slices"
)

// State is the state of an endpoint, see docs/concepts.md.
type State string

// The states in their order. There is none for a deleted endpoint, because it has no
// record.
const (
	Allocating State = "ALLOCATING" // written before the first kernel object is made
	Ready      State = "READY"      // written after the last kernel object was made
	Deleting   State = "DELETING"   // written before the first kernel object is removed
)

// next has every transition. A DELETING endpoint never becomes READY again.
var next = map[State][]State{
	Allocating: {Ready, Deleting},
	Ready:      {Deleting},
	Deleting:   {},
}

// Valid reports whether s is one of the three states.
func (s State) Valid() bool { _, ok := next[s]; return ok }

// To returns a *StateError unless an endpoint may go from s to t.
func (s State) To(id Generation, t State) error {
	if slices.Contains(next[s], t) {
		return nil
	}
	return &StateError{Generation: id, From: s, To: t}
}

// StateError is a transition that the table does not allow.
type StateError struct {
	Generation Generation
	From, To   State
}

func (e *StateError) Error() string {
	return fmt.Sprintf("endpoint %s: cannot go from %s to %s", e.Generation.Short(), e.From, e.To)
}
