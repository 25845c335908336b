package classifier

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// shed reduces the classes' different bitmaps to room, and returns false if it cannot do so
// safely. Other tenants choose the labels of peers, so they must not close a whole table.
//
// Bitmaps with few rules stay first, then those of many classes: a tenant can make its own
// bitmaps frequent, but cannot have thousands without combining rules.
func shed(rules policy.Rules, classes intervals, room int) bool {
	strict, safe := strictest(rules)
	if !safe || room < 1 {
		return false
	}
	places, matches := map[string][]int{}, map[string]int{}
	for i, set := range classes.sets {
		key := set.key()
		places[key], matches[key] = append(places[key], i), set.count()
	}
	order := slices.SortedFunc(maps.Keys(places), func(a, b string) int {
		return cmp.Or(matches[a]-matches[b], len(places[b])-len(places[a]), strings.Compare(a, b))
	})
	for _, key := range order[min(room-1, len(order)):] {
		for _, i := range places[key] {
			classes.sets[i] = strict
		}
	}
	return true
}

// strictest returns the bitmap of a peer that is in all denied groups and in no other. It is
// not safe if a peer that misses a Pass could reach an Allow, and so skip the later tiers.
func strictest(rules policy.Rules) (set ruleSet, safe bool) {
	set = make(ruleSet, words(len(rules.List)))
	passes := false
	for i, r := range rules.List {
		switch {
		case r.Action == policy.Deny && len(r.Groups) > 0:
			set[i/64] |= 1 << (i % 64)
		case r.Action == policy.Pass && len(r.Groups) > 0:
			passes = true
		case r.Action == policy.Allow && passes && len(r.CIDRs)+len(r.Ranges)+len(r.CIDRs6)+len(r.Ranges6)+len(r.Domains) > 0:
			return nil, false
		}
	}
	return set, !passes || rules.Default != policy.Allow
}

func (s ruleSet) count() (rules int) {
	for _, word := range s {
		rules += bits.OnesCount64(word)
	}
	return rules
}
