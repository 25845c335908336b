package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"mknet/tests/lab/node"
)

// twoWriters is the model of a list that a runtime states, with an operator's edits on top.
type twoWriters struct {
	runtime  listModel
	operator listModel
	revoked  map[string]bool // allowed entries of the runtime
	lifted   map[string]bool // its denials
	replaced bool            // by `policy set`, so only the runtime's denials count
}

func emptyModel() listModel { return listModel{allowed: map[string]bool{}, denied: map[string]bool{}} }

func newTwoWriters() *twoWriters {
	return &twoWriters{
		runtime: firstModel(), operator: emptyModel(), revoked: map[string]bool{}, lifted: map[string]bool{},
	}
}

func (w *twoWriters) sum() listModel {
	sum := listModel{maps.Clone(w.operator.allowed), maps.Clone(w.operator.denied), w.operator.audits}
	for entry := range w.runtime.allowed {
		if !w.revoked[entry] && !w.replaced {
			sum.allowed[entry] = true
		}
	}
	for denial := range w.runtime.denied {
		if !w.lifted[denial] {
			sum.denied[denial] = true
		}
	}
	return sum
}

// edit follows a successful command of `mknetd policy`.
func (w *twoWriters) edit(words []string) {
	entry := words[len(words)-1]
	switch action := strings.Join(words[:max(len(words)-1, 1)], " "); action {
	case "allow":
		if !w.sum().allowed[entry] {
			w.operator.allowed[entry] = true
		}
	case "revoke":
		delete(w.operator.allowed, entry)
		if w.sum().allowed[entry] {
			w.revoked[entry] = true
		}
	case "deny":
		w.operator.denied[entry] = true
	case "revoke --deny":
		delete(w.operator.denied, entry)
		if w.sum().denied[entry] {
			w.lifted[entry] = true
		}
	case "audit", "enforce":
		w.operator.audits = action == "audit"
	case "set": // with the list that show has printed
		w.operator = w.sum()
		w.operator.audits = false
		w.replaced = true
		if len(w.operator.allowed) > 0 {
			maps.Copy(w.revoked, w.runtime.allowed)
		}
	case "remove":
		runtime := w.runtime
		*w = *newTwoWriters()
		w.runtime = runtime
	}
}

// restart ends the runtime's part, and all that the operator has opened.
func (w *twoWriters) restart() {
	next := newTwoWriters()
	next.operator.denied = w.operator.denied
	next.replaced = w.replaced && len(w.operator.allowed) == 0 && !w.operator.audits // it is cut off
	if w.replaced && !next.replaced {
		maps.Copy(w.revoked, w.runtime.allowed)
	}
	for entry := range w.revoked {
		name, port, _ := strings.Cut(entry, ":")
		if !has(w.operator.allowed, site{name: name}, port) {
			next.revoked[entry] = true
		}
	}
	*w = *next
}

// playPut lets each runtime state a new list, and returns the line for the history.
func playPut(t *testing.T, n *node.Node, users []*listUser, random *rand.Rand, kills bool) string {
	if users[0].words == nil { // a pod of Kubernetes
		return "(no PUT)"
	}
	stated := emptyModel()
	denial := modelDenials[random.IntN(len(modelDenials))]
	stated.denied[denial] = true
	entries := []string{"!" + denial}
	for range random.IntN(4) {
		entry := modelEntries[random.IntN(len(modelEntries))]
		stated.allowed[entry] = true
		entries = append(entries, entry)
	}
	for _, u := range users {
		if u.writers != nil {
			u.put(entries)
			u.writers.runtime = stated
			u.model = u.writers.sum()
		}
	}
	if kills {
		n.Kill(t)
		n.Start(t)
	}
	return fmt.Sprintf("(PUT %s; mknetd is killed: %t)", entries, kills)
}
