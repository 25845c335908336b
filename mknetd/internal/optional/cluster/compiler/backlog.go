package compiler

import (
	"maps"
	"slices"
	"time"
)

// A turn ends after this time or number of new lists. The kernel takes some milliseconds for each list.
const (
	turnTime  = 10 * time.Millisecond
	turnLists = 4
)

// backlog has all work that the compiler has put off, so that a large change of one namespace does
// not delay the pods of others. The turns of a namespace take its steps in this order:
//
//  1. Members join the groups of new policies.
//  2. Pods of this node get their new rules.
//  3. Members leave the groups that only replaced policies have used.
//
// Invariant: between two calls of the Compiler, a member that is not in ungrouped has the groups
// that regroup would give it, and a pod that is not stale has the rules that compilePod would give it.
// So if the backlog is empty, the enforcer has exactly the present policies.
//
// Meanwhile a running pod has its old or its new rules, and the order keeps their groups filled. A new
// pod waits for no turn, and brings in a newer change early, so a group can then lack members for a
// while. That opens nothing, because NetworkPolicies only allow.
type backlog struct {
	ungrouped map[string]memberSet  // steps 1 and 3, by the namespace of the policies
	stale     map[*member]staleness // step 2
	retired   map[string][]*source  // by namespace: replaced policies that keep their groups until step 3
}

// staleness says why a pod waits for compilePod.
type staleness int

const (
	inputChanged staleness = iota + 1 // its allow list, the port numbers of its peers, or the room on its node
	policyChanged
)

func newBacklog() backlog {
	return backlog{
		ungrouped: map[string]memberSet{},
		stale:     map[*member]staleness{},
		retired:   map[string][]*source{},
	}
}

func (b *backlog) markStale(m *member, why staleness) { b.stale[m] = max(b.stale[m], why) }

func (b *backlog) markCurrent(m *member) { delete(b.stale, m) }

func (b *backlog) hasOldPolicies(m *member) bool { return b.stale[m] == policyChanged }

func (b *backlog) groupsAreCurrent() bool { return len(b.ungrouped) == 0 }

// regroupLater takes ownership of members.
func (b *backlog) regroupLater(namespace string, members memberSet) {
	maps.Copy(members, b.ungrouped[namespace])
	if len(members) > 0 {
		b.ungrouped[namespace] = members
	}
}

// inProgress returns true if a member still has the groups or rules from before takePolicies.
func (b *backlog) inProgress(namespace string) bool {
	for m := range b.stale {
		if m.namespace.name == namespace && b.hasOldPolicies(m) {
			return true
		}
	}
	return b.ungrouped[namespace] != nil
}

// HasBacklog returns true if the compiler has left work for Turn.
func (c *Compiler) HasBacklog() bool {
	return len(c.backlog.ungrouped) > 0 || len(c.backlog.stale) > 0 || len(c.backlog.retired) > 0
}

// Waiting returns the namespaces that need a Turn, for their backlog or for changes in the intake.
func (c *Compiler) Waiting() []string {
	namespaces := c.intake.changedNamespaces()
	namespaces = slices.AppendSeq(namespaces, maps.Keys(c.backlog.ungrouped))
	namespaces = slices.AppendSeq(namespaces, maps.Keys(c.backlog.retired))
	for m := range c.backlog.stale {
		namespaces = append(namespaces, m.namespace.name)
	}
	return sorted(namespaces)
}

// Turn does a short piece of a namespace's work. If it returns true, step 1 has ended: wait until
// the kernel has the new groups before you give the namespace its next turn.
func (c *Compiler) Turn(namespace string) (regrouped bool) {
	c.together(func() {
		if c.backlog.inProgress(namespace) {
			c.intake.Changed.Send() // newer changes wait, and then count as one
		} else {
			c.takePolicies(namespace)
		}
		regrouped = c.step(namespace)
	})
	return regrouped
}

func (c *Compiler) step(namespace string) (regrouped bool) {
	if c.backlog.ungrouped[namespace] != nil {
		c.regroupSome(namespace)
		if len(c.backlog.ungrouped[namespace]) > 0 {
			return false
		}
		delete(c.backlog.ungrouped, namespace)
		return c.backlog.inProgress(namespace)
	}
	c.compileSome(namespace)
	if !c.backlog.inProgress(namespace) {
		c.retire(namespace, nil)
	}
	return false
}

// regroupSome leaves an empty set behind, so that the next turn still reports the end of step 1.
func (c *Compiler) regroupSome(namespace string) {
	end := time.Now().Add(turnTime)
	for m := range c.backlog.ungrouped[namespace] {
		c.regroup(m)
		delete(c.backlog.ungrouped[namespace], m)
		if time.Now().After(end) {
			return
		}
	}
}

func (c *Compiler) compileSome(namespace string) {
	end := time.Now().Add(turnTime)
	newLists := 0
	for m := range c.backlog.stale {
		if m.namespace.name != namespace {
			continue
		}
		newLists += c.compilePod(m)
		if newLists >= turnLists || time.Now().After(end) {
			return
		}
	}
}

// retire begins step 3 for the policies that were retired before, and keeps the replaced ones instead.
// If it kept both, changes that overtake each other would pile up.
func (c *Compiler) retire(namespace string, replaced []*source) {
	leaving := c.dropGroups(c.backlog.retired[namespace]...)
	c.backlog.regroupLater(namespace, leaving)
	delete(c.backlog.retired, namespace)
	if len(replaced) > 0 {
		c.backlog.retired[namespace] = replaced
	}
}
