package cluster

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/policy"
)

// Every node stores the names of every pod's groups. So the NetworkPolicies of a namespace can give
// only so many to one of its own pods, and to another pod.
const (
	maxOwnGroups, maxForeignGroups = 256, 64
	// A group counts once more for this many bytes of its name.
	bytesOfGroup = 128
	// A group for a named port counts for each number, and this much more for its seats.
	namedGroupExtra = 3
)

var errGroups = fmt.Errorf("the policy does not allow some of its peers: a pod can match %d different selectors of its own namespace, and %d of each other namespace", maxOwnGroups, maxForeignGroups)

// regrouping has the members whose groups a change may affect.
type regrouping map[*member]bool

// addGroups makes the groups of policies. Place the members to fill them.
func (p *Policies) addGroups(sources ...*source) regrouping {
	touched := map[*namespace][]*group{}
	for _, s := range sources {
		for name, selector := range s.groups {
			g, known := p.groups[name]
			if !known {
				g = &group{selector: selector, name: name, users: map[string]int{}, numbers: map[portUse]int{}}
				p.groups[name] = g
			}
			// A known group can lack members because of another user's limit, or until that user's turn.
			if g.users[s.object.Namespace]++; g.users[s.object.Namespace] > 1 || known && len(p.crowded)+len(p.unplaced) == 0 {
				continue
			}
			for _, ns := range p.reachedBy(g) {
				if touched[ns] = append(touched[ns], g); !known {
					ns.groups, ns.ordered = append(ns.groups, g), false
				}
			}
		}
	}
	return membersOf(touched)
}

// dropGroups undoes addGroups.
func (p *Policies) dropGroups(sources ...*source) regrouping {
	touched := map[*namespace][]*group{}
	for _, s := range sources {
		for name := range s.groups {
			g := p.groups[name]
			if g.users[s.object.Namespace]--; g.users[s.object.Namespace] > 0 {
				continue
			}
			if delete(g.users, s.object.Namespace); len(g.users) == 0 {
				delete(p.groups, name)
			} else if len(p.crowded) == 0 {
				continue
			}
			for _, ns := range p.reachedBy(g) {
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
func (p *Policies) reachedBy(g *group) (reached []*namespace) {
	candidates := p.namespaces
	if g.namespaces != nil {
		if name, single := g.namespaces.RequiresExactMatch(corev1.LabelMetadataName); single {
			candidates = map[string]*namespace{name: p.namespaces[name]}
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
func membersOf(touched map[*namespace][]*group) regrouping {
	const fewGroups = 4
	members := regrouping{}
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

func (p *Policies) placeNow(members regrouping) {
	for m := range members {
		p.place(m)
	}
}

// placeLater leaves members to the turns of the namespace whose policies have changed.
func (p *Policies) placeLater(namespace string, members regrouping) {
	if maps.Copy(members, p.unplaced[namespace]); len(members) > 0 {
		p.unplaced[namespace] = members
	}
}

// placeSome works on them for one turn, and returns true if none is left.
func (p *Policies) placeSome(namespace string) bool {
	end := time.Now().Add(turnTime)
	for m := range p.unplaced[namespace] {
		p.place(m)
		if delete(p.unplaced[namespace], m); time.Now().After(end) {
			return false
		}
	}
	return true
}

// cost returns how often the group counts for a pod that matches it.
func (g *group) cost(m *member) int {
	cost := 1 + len(g.name)/bytesOfGroup
	if g.port != "" {
		numbers := len(withName(m.ports, g.port))
		cost *= numbers + min(numbers, 1)*namedGroupExtra
	}
	return cost
}

// groupsOf returns the groups that select a member. It leaves one out only if all its users are
// namespaces beyond their limit. That opens nothing, because NetworkPolicies only allow.
func (p *Policies) groupsOf(m *member) (groups []*group) {
	ns, total := m.namespace, 0
	if !ns.ordered { // so all nodes leave out the same ones
		slices.SortFunc(ns.groups, func(a, b *group) int { return strings.Compare(a.name, b.name) })
		ns.ordered = true
	}
	for _, g := range ns.groups {
		if cost := g.cost(m); cost > 0 && g.matches(m) {
			groups, total = append(groups, g), total+cost
		}
	}
	if delete(p.crowded, m); total <= maxForeignGroups {
		return groups
	}
	var lost []*group // one for each user
	used, told := map[string]int{}, map[string]bool{}
	groups = slices.DeleteFunc(groups, func(g *group) bool {
		fits := false
		for user := range g.users {
			used[user] += g.cost(m)
			fits = fits || user == "" || used[user] <= maxForeignGroups || user == ns.name && used[user] <= maxOwnGroups
		}
		for user := range g.users {
			if !fits && !told[user] {
				lost, told[user] = append(lost, g), true
			}
		}
		return !fits
	})
	p.crowded[m] = lost
	return groups
}

// crowdedFaults names the policies with one lost group of each namespace.
func (p *Policies) crowdedFaults() (faults []fault) {
	last := map[string]string{}
	for _, lost := range p.crowded {
		for _, g := range lost {
			for user := range g.users {
				last[user] = max(last[user], g.name)
			}
		}
	}
	for _, s := range p.sources {
		if _, uses := s.groups[last[s.object.Namespace]]; uses {
			faults = append(faults, fault{s.object, errGroups.Error()})
		}
	}
	return faults
}

// place finds the groups of a member.
func (p *Policies) place(m *member) {
	groups, seats := []string{}, []seat(nil)
	m.only = nil
	for _, g := range p.groupsOf(m) {
		if g.port == "" {
			groups = append(groups, g.name)
			continue
		}
		only := g.onlyAddress(m)
		for _, o := range withName(m.ports, g.port) {
			if m.local != "" {
				o.only = only
			} else if only.IsValid() {
				if m.only == nil {
					m.only = map[string]netip.Addr{}
				}
				m.only[o.numbered(g.name)] = only
			}
			groups, seats = append(groups, o.numbered(g.name)), append(seats, seat{g, portUse{o, m.namespace.name}})
		}
	}
	if m.local == "" && m.namespace.name != "" { // the engine finds those of local pods
		for _, g := range p.attached.Groups(policy.Endpoint{Network: networkName, Namespace: m.namespace.name, Name: m.name}) {
			groups = append(groups, g.Metadata.Name)
		}
	}
	groups = sorted(groups)
	renumber := func(s seat) { // a port number is new or gone, so rules must change
		for user := range s.users {
			p.renumbered[user] = true
		}
	}
	for _, s := range seats {
		if s.numbers[s.portUse]++; s.numbers[s.portUse] == 1 {
			renumber(s)
		}
	}
	for _, s := range m.seats {
		if s.numbers[s.portUse]--; s.numbers[s.portUse] == 0 {
			delete(s.numbers, s.portUse)
			renumber(s)
		}
	}
	m.seats = seats
	if !slices.Equal(groups, m.groups) {
		m.groups = groups
		if m.local != "" && m.rules != nil {
			p.push(m)
		}
	}
	if m.local == "" {
		for _, a := range m.addresses {
			p.settle(a)
		}
	}
}
