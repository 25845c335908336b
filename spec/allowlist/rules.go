package allowlist

import (
	"reflect"
	"slices"

	"mknet/spec/policy"
)

// Uncovered returns the parts of some rules that open more than the other rules do.
func Uncovered(rules, other []policy.GroupEgress) []policy.GroupEgress {
	return without(rules, coveringGrants(other))
}

// SubtractPeers is Subtract also for groups, and for rules without peers.
func SubtractPeers(rules, gone []policy.GroupEgress) []policy.GroupEgress {
	unnamed := slices.DeleteFunc(Grants(gone...), Grant.isNamed)
	rules = Subtract(rules, gone)
	if len(unnamed) == 0 {
		return rules
	}
	rest := without(rules, func(g Grant) []Grant {
		return slices.DeleteFunc(slices.Clone(unnamed), func(cut Grant) bool { return !cut.hasPeerOf(g) })
	})
	return policy.SecurityGroupSpec{}.Allowing(rest...).Egress
}

// without takes the ports of its partners from each grant.
func without(rules []policy.GroupEgress, partners func(Grant) []Grant) (rest []policy.GroupEgress) {
	for _, g := range Grants(rules...) {
		g.Ports = g.portsWithout(partners(g))
		if len(g.Ports) > 0 {
			rest = append(rest, g.rule())
		}
	}
	return rest
}

// hasPeerOf compares a reference to a group by its value.
func (g Grant) hasPeerOf(other Grant) bool { return reflect.DeepEqual(g.Peer, other.Peer) }
