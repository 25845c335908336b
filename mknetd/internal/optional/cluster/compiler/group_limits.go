package compiler

import (
	"cmp"
	"fmt"
	"math"
	"strings"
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

// loss says that a member has more groups than the policies of one namespace can give to it.
type loss struct {
	group       string // the first one that the member does not get
	used, limit int
}

// limitGroups leaves a group out only if all its users are namespaces beyond their limit. That opens
// nothing, because NetworkPolicies only allow. It returns the losses by user.
func limitGroups(m *member, groups []*group) (kept []*group, losses map[string]loss) {
	used := map[string]int{}
	firstLost := map[string]string{}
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
			firstLost[user] = cmp.Or(firstLost[user], g.name)
		}
	}
	losses = map[string]loss{}
	for user, group := range firstLost {
		losses[user] = loss{group: group, used: used[user], limit: m.groupLimit(user)}
	}
	return kept, losses
}

// crowdedFaults tells each namespace its largest loss.
func (c *Compiler) crowdedFaults() (faults []Fault) {
	largest := map[string]loss{}
	for _, losses := range c.groups.crowded {
		for user, l := range losses {
			other := largest[user]
			if cmp.Or(l.used-other.used, other.limit-l.limit, strings.Compare(l.group, other.group)) > 0 {
				largest[user] = l
			}
		}
	}
	for user, l := range largest {
		message := fmt.Sprintf("the policy does not allow some of its peers: "+
			"a pod matches %d different selectors of this namespace, at most %d fit", l.used, l.limit)
		for _, s := range c.policies[user] {
			if _, uses := s.groups[l.group]; uses {
				faults = append(faults, Fault{s.object, message})
			}
		}
	}
	return faults
}
