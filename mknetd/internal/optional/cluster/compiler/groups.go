package compiler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// group is the set of peers that a selector selects.
type group struct {
	selector
	name    string
	users   map[string]int  // number of policies that use it, by namespace or clusterScope
	numbers map[portUse]int // for a named port: number of members for each port number
}

type groupIndex struct {
	byName     map[string]*group
	crowded    map[*member]map[string]loss // members near a limit of groups, with the result of limitGroups
	renumbered map[string]bool             // users of a group in which a named port has gained or lost a number
}

func newGroupIndex() groupIndex {
	return groupIndex{
		byName:     map[string]*group{},
		crowded:    map[*member]map[string]loss{},
		renumbered: map[string]bool{},
	}
}

// addGroups makes the groups of policies. Regroup the members that it returns to fill them.
func (c *Compiler) addGroups(sources ...*source) memberSet {
	// A known group can lack members because of another user's limit, or until that user's turn.
	knownAreFilled := len(c.groups.crowded) == 0 && c.backlog.groupsAreCurrent()
	touched := map[*namespace][]*group{}
	for _, s := range sources {
		user := s.object.Namespace
		for name, selector := range s.groups {
			g, known := c.groups.byName[name]
			if !known {
				g = &group{selector: selector, name: name, users: map[string]int{}, numbers: map[portUse]int{}}
				c.groups.byName[name] = g
			}
			g.users[user]++
			newUser := g.users[user] == 1
			if !newUser || (known && knownAreFilled) {
				continue
			}
			for _, ns := range c.reachedBy(g) {
				touched[ns] = append(touched[ns], g)
				if !known {
					ns.groups = append(ns.groups, g)
					ns.ordered = false
				}
			}
		}
	}
	return membersOf(touched)
}

// dropGroups undoes addGroups.
func (c *Compiler) dropGroups(sources ...*source) memberSet {
	touched := map[*namespace][]*group{}
	for _, s := range sources {
		for name := range s.groups {
			g := c.groups.byName[name]
			g.users[s.object.Namespace]--
			if g.users[s.object.Namespace] > 0 {
				continue
			}
			delete(g.users, s.object.Namespace)
			if len(g.users) == 0 {
				delete(c.groups.byName, name)
			} else if len(c.groups.crowded) == 0 {
				continue
			}
			for _, ns := range c.reachedBy(g) {
				touched[ns] = append(touched[ns], g)
			}
		}
	}
	for ns := range touched {
		ns.groups = slices.DeleteFunc(ns.groups, func(g *group) bool { return len(g.users) == 0 })
	}
	return membersOf(touched)
}

// reachedBy returns the namespaces that may have members of the group.
func (c *Compiler) reachedBy(g *group) (reached []*namespace) {
	candidates := c.namespaces
	if g.namespaces != nil {
		if name, single := g.namespaces.RequiresExactMatch(corev1.LabelMetadataName); single {
			candidates = map[string]*namespace{name: c.namespaces[name]}
		}
	}
	for _, ns := range candidates {
		if ns != nil && g.reaches(ns) {
			reached = append(reached, ns)
		}
	}
	return reached
}

// membersOf returns the members of groups. If matching would take long, it returns their whole namespace.
func membersOf(touched map[*namespace][]*group) memberSet {
	const fewGroups = 4
	members := memberSet{}
	for ns, groups := range touched {
		all := len(groups) > fewGroups || slices.ContainsFunc(groups, func(g *group) bool { return g.weight() > 1 })
		for m := range ns.members {
			if all || slices.ContainsFunc(groups, func(g *group) bool { return g.matches(m) }) {
				members[m] = true
			}
		}
	}
	return members
}

// matchGroups returns the groups that select a member, within its limits.
func (c *Compiler) matchGroups(m *member) (groups []*group) {
	ns := m.namespace
	if !ns.ordered { // so all nodes leave out the same ones
		slices.SortFunc(ns.groups, func(a, b *group) int { return strings.Compare(a.name, b.name) })
		ns.ordered = true
	}
	total := 0
	for _, g := range ns.groups {
		if cost := g.cost(m); cost > 0 && g.matches(m) {
			groups = append(groups, g)
			total += cost
		}
	}
	if total <= maxForeignGroups {
		delete(c.groups.crowded, m)
		return groups
	}
	kept, losses := limitGroups(m, groups)
	c.groups.crowded[m] = losses
	return kept
}

// regroup finds the groups of a member, and tells the enforcer.
func (c *Compiler) regroup(m *member) {
	names := []string{}
	namedBefore := m.named
	m.named = nil
	m.only = nil
	for _, g := range c.matchGroups(m) {
		if g.port == "" {
			names = append(names, g.name)
		} else {
			names = append(names, m.joinNamedPort(g)...)
		}
	}
	c.groups.countPortNumbers(namedBefore, m.named)
	names = sorted(c.documents.appendGroups(names, m))
	if !slices.Equal(names, m.groups) {
		m.groups = names
		if m.isLocal() && m.rules != nil {
			c.sendPod(m)
		}
	}
	if !m.isLocal() {
		for _, a := range m.addresses {
			c.updateAddress(a)
		}
	}
}
