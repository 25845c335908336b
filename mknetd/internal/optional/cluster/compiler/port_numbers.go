package compiler

import (
	"maps"
	"net/netip"
	"slices"
)

// namedPort is a member's port in the group for that port's name.
type namedPort struct {
	*group
	portUse
}

// portUse says that pods of a namespace give this number to a named port.
type portUse struct {
	port
	namespace string
}

// joinNamedPort returns the name of one group for each number that the member gives to the port of g.
func (m *member) joinNamedPort(g *group) (names []string) {
	only := g.onlyAddress(m)
	for _, p := range withName(m.ports, g.port) {
		if m.isLocal() {
			p.only = only
		} else if only.IsValid() {
			if m.only == nil {
				m.only = map[string]netip.Addr{}
			}
			m.only[p.numbered(g.name)] = only
		}
		names = append(names, p.numbered(g.name))
		m.named = append(m.named, namedPort{g, portUse{p, m.namespace.name}})
	}
	return names
}

// countPortNumbers follows the named ports of one member. If a number is new or gone, rules must change.
func (x *groupIndex) countPortNumbers(before, now []namedPort) {
	renumber := func(g *group) {
		for user := range g.users {
			x.renumbered[user] = true
		}
	}
	for _, p := range now {
		p.numbers[p.portUse]++
		if p.numbers[p.portUse] == 1 {
			renumber(p.group)
		}
	}
	for _, p := range before {
		p.numbers[p.portUse]--
		if p.numbers[p.portUse] == 0 {
			delete(p.numbers, p.portUse)
			renumber(p.group)
		}
	}
}

// followPortNumbers updates the rules after countPortNumbers.
func (c *Compiler) followPortNumbers() {
	renumbered := c.groups.renumbered
	if len(renumbered) == 0 {
		return
	}
	for m := range c.local {
		if renumbered[clusterScope] {
			c.joinTiers(m)
		}
		if renumbered[m.namespace.name] {
			c.backlog.markStale(m, inputChanged)
		}
	}
	clear(renumbered)
}

// portShare has the numbers of a group's named port that get a rule, and the others.
type portShare struct{ kept, rest []port }

// share keeps the lowest numbers of each namespace, at most quota. Each number costs a rule, and
// the owners of the peers choose the numbers. Without wholeRest it returns at most one of the others.
func (g *group) share(quota int, wholeRest bool) (s portShare) {
	lowest := map[string][]port{}
	for use := range g.numbers {
		if list := lowest[use.namespace]; len(list) < quota || use.compare(list[quota-1]) < 0 {
			i, _ := slices.BinarySearchFunc(list, use.port, port.compare)
			lowest[use.namespace] = slices.Insert(list[:min(len(list), quota-1)], i, use.port)
		}
	}
	seen := map[port]bool{}
	for _, list := range lowest {
		for _, number := range list {
			seen[number] = true
		}
	}
	s.kept = slices.Collect(maps.Keys(seen))
	for use := range g.numbers {
		if seen[use.port] {
			continue
		}
		seen[use.port] = true
		s.rest = append(s.rest, use.port)
		if !wholeRest {
			break
		}
	}
	return s
}
