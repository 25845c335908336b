package compiler

import (
	"fmt"
	"math"
)

// Every node stores the names of every pod's groups. So the NetworkPolicies of a namespace can give
// only so many to one of its own pods, and to another pod.
const (
	maxOwnGroups, maxForeignGroups = 256, 64
	// A group counts once more for this many bytes of its name.
	bytesOfGroup = 128
	// A group for a named port counts for each number, and this much more for its counters.
	namedGroupExtra = 3
)

var errGroups = fmt.Errorf("the policy does not allow some of its peers: a pod can match %d different selectors of its own namespace, and %d of each other namespace", maxOwnGroups, maxForeignGroups)

// cost returns how often the group counts for a pod that matches it.
func (g *group) cost(m *member) int {
	cost := 1 + len(g.name)/bytesOfGroup
	if g.port != "" {
		numbers := len(withName(m.ports, g.port))
		cost *= numbers + min(numbers, 1)*namedGroupExtra
	}
	return cost
}

// groupLimit returns how many groups the policies of one namespace can give to the member.
func (m *member) groupLimit(user string) int {
	switch user {
	case clusterScope:
		return math.MaxInt
	case m.namespace.name:
		return maxOwnGroups
	}
	return maxForeignGroups
}

// limitGroups leaves a group out only if all its users are namespaces beyond their limit. That opens
// nothing, because NetworkPolicies only allow. It returns one lost group for each user.
func limitGroups(m *member, groups []*group) (kept, lost []*group) {
	used := map[string]int{}
	hasLost := map[string]bool{}
	for _, g := range groups {
		fits := false
		for user := range g.users {
			used[user] += g.cost(m)
			fits = fits || used[user] <= m.groupLimit(user)
		}
		if fits {
			kept = append(kept, g)
			continue
		}
		for user := range g.users {
			if !hasLost[user] {
				hasLost[user] = true
				lost = append(lost, g)
			}
		}
	}
	return kept, lost
}

// crowdedFaults names the policies with one lost group of each namespace.
func (c *Compiler) crowdedFaults() (faults []Fault) {
	last := map[string]string{}
	for _, lost := range c.groups.crowded {
		for _, g := range lost {
			for user := range g.users {
				last[user] = max(last[user], g.name)
			}
		}
	}
	for user, name := range last {
		for _, s := range c.policies[user] {
			if _, uses := s.groups[name]; uses {
				faults = append(faults, Fault{s.object, errGroups.Error()})
			}
		}
	}
	return faults
}
