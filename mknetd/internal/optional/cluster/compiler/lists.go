package compiler

import (
	"crypto/rand"
	"fmt"
	"hash/maphash"
	"reflect"
	"slices"

	"mknet/spec/policy"
)

const (
	// maxListSize and maxListsOfNamespace limit one ruleList, and the different ones of a namespace
	// on this node. They are in the units of sizeOf.
	maxListSize         = 65536
	maxListsOfNamespace = 262144
	// A list beyond largeList may need a table of 1.2 MB in the kernel, so it counts at least as largeTable.
	largeList, largeTable = 512, 2048
	// A list beyond inlineList is stored in a file of its own, so that an ADD does not write it again.
	inlineList = 128

	// eventsOfList limits the policies that get an Event for one closed direction.
	eventsOfList = 64
)

var listSeed = maphash.MakeSeed()

// ruleList has one direction of all NetworkPolicies of a pod. Pods with equal rules share it.
type ruleList struct {
	rules policy.Rules
	cost  int    // in maxListsOfNamespace
	sum   uint64 // equal for equal rules
	file  string // empty: the rules are in SavedPods
}

// tenantRules is the result of a pod's NetworkPolicies and allow list.
type tenantRules struct {
	lists   [allowSlot + 1]*ruleList // by direction; nil: not isolated
	faults  []Fault
	starved bool // the lists of other pods have left no room
}

// sizeOf counts rules, peers and ports. Long names count more, because each use is stored.
func sizeOf(rules policy.Rules) (size int) {
	const bytesOfUnit = 64
	for _, r := range rules.List {
		size += 1 + len(r.Policy.Name)/bytesOfUnit + len(r.Ports)
		size += len(r.CIDRs) + len(r.Ranges) + len(r.CIDRs6) + len(r.Ranges6)
		for _, d := range r.Domains {
			size += 1 + len(d.Pattern)/bytesOfUnit
		}
		for _, g := range r.Groups {
			size += 1 + len(g)/bytesOfUnit
		}
	}
	return size
}

func newRuleList(rules policy.Rules) *ruleList {
	var sum maphash.Hash
	sum.SetSeed(listSeed)
	for _, r := range rules.List {
		maphash.WriteComparable(&sum, [...]string{r.Policy.Name, r.Path})
		for _, ports := range r.Ports {
			maphash.WriteComparable(&sum, ports)
		}
	}
	l := &ruleList{rules: rules, cost: sizeOf(rules), sum: sum.Sum64()}
	if l.cost > inlineList {
		l.file = ListFilePrefix + rand.Text()
	}
	if l.cost > largeList {
		l.cost = max(l.cost, largeTable)
	}
	return l
}

// compilePod finds all rules of a pod on this node, and returns the number of new lists.
func (c *Compiler) compilePod(m *member) (newLists int) {
	c.backlog.markCurrent(m)
	if !m.isLocal() || c.restored[m.podKey] {
		return 0
	}
	neighbours := c.localPods(m.namespace.name)
	var known []*ruleList
	for _, other := range neighbours {
		known = append(known, other.tenant.lists[:]...)
	}
	before := m.tenant
	m.tenant = tenantRules{}
	selecting := c.selecting(m, policy.TierNetwork)
	for slot := range policy.Directions {
		newLists += c.compileDirection(m, slot, selecting, known)
	}
	if m.allow != nil {
		c.compileAllowList(m)
	}
	if m.tenant.lists[allowSlot] != before.lists[allowSlot] {
		newLists++
		c.allow.changed.Send()
	}
	if len(m.tenant.faults) > 0 && len(before.faults) == 0 {
		c.log.Warn("mknet cannot enforce a pod's policies as they are written",
			"namespace", m.namespace.name, "pod", m.name, "err", m.tenant.faults[0].Message)
	}
	c.offerRoom(m.namespace.name, before, m.tenant)
	c.joinTiers(m)
	return newLists
}

// compileDirection fills one slot of a pod's lists. It reuses a known list with equal rules.
func (c *Compiler) compileDirection(m *member, slot int, selecting []*source, known []*ruleList) (newLists int) {
	d := policy.Directions[slot]
	sources := inTier(selecting, d, policy.TierNetwork)
	if len(sources) == 0 {
		return 0
	}
	rules, faults := c.tierRules(m, d, sources)
	list := newRuleList(rules)
	var over []string
	if i := slices.IndexFunc(known, list.equal); i >= 0 {
		list = known[i]
	} else {
		newLists = 1
		over = list.over()
	}
	if over == nil {
		over = c.claimRoom(m, slot, list)
	}
	if over != nil {
		rules.List = nil
		m.tenant.lists[slot] = newRuleList(rules)
		faults = closedFaults(sources, d, over)
		newLists = 0
	}
	m.tenant.faults = append(m.tenant.faults, faults...)
	return newLists
}

func (l *ruleList) equal(other *ruleList) bool {
	return other != nil && other.sum == l.sum && reflect.DeepEqual(other.rules, l.rules)
}

// over returns the limits that the list exceeds by itself.
func (l *ruleList) over() []string {
	if l.cost > maxListSize {
		return []string{fmt.Sprintf("has %d rules, peers and ports, at most %d fit", l.cost, maxListSize)}
	}
	return l.rules.Over()
}

// claimRoom gives a list to a pod. If that exceeds maxListsOfNamespace, it says so, and the caller
// must close the slot. The lists that a change is replacing have as much room again.
func (c *Compiler) claimRoom(m *member, slot int, list *ruleList) (over []string) {
	m.tenant.lists[slot] = list
	stays := map[*ruleList]bool{}
	for _, pod := range c.localPods(m.namespace.name) {
		for _, l := range pod.tenant.lists {
			stays[l] = stays[l] || !c.backlog.hasOldPolicies(pod)
		}
	}
	delete(stays, nil)
	var staying, all int
	for l := range stays {
		all += l.cost
		if stays[l] {
			staying += l.cost
		}
	}
	used := max(staying, all-maxListsOfNamespace)
	if list.cost == 0 || used <= maxListsOfNamespace {
		return nil
	}
	m.tenant.starved = true
	return []string{fmt.Sprintf("does not fit on its node: with it the pods of the namespace have %d rules, "+
		"peers and ports there, at most %d fit. Pods with the same rules count once", used, maxListsOfNamespace)}
}

// offerRoom lets starved pods try again if a pod of their namespace has given up a list.
func (c *Compiler) offerRoom(namespace string, before, now tenantRules) {
	for slot, l := range before.lists {
		if l == nil || l.cost == 0 || l == now.lists[slot] {
			continue
		}
		for _, pod := range c.localPods(namespace) {
			if pod.tenant.starved {
				c.backlog.markStale(pod, inputChanged)
			}
		}
	}
}
