package cluster

import (
	"crypto/rand"
	"fmt"
	"hash/maphash"
	"maps"
	"reflect"
	"slices"
	"time"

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

	// A turn ends after this time or number of new lists. The kernel takes some milliseconds for each.
	turnTime  = 10 * time.Millisecond
	turnLists = 4
	// eventsOfList limits the policies that get an Event for one closed direction.
	eventsOfList = 64
)

var listSeed = maphash.MakeSeed()

// ruleList has one direction of all NetworkPolicies of a pod. Pods with equal rules share it.
type ruleList struct {
	rules policy.Rules
	cost  int    // in maxListsOfNamespace
	sum   uint64 // equal for equal rules
	file  string // empty: the rules are in podsFile
}

// tenantRules is the result of a pod's NetworkPolicies and allow list.
type tenantRules struct {
	lists   [allowSlot + 1]*ruleList // by direction; nil: not isolated
	faults  []fault
	starved bool // the lists of other pods have left no room
}

// sizeOf counts rules, peers and ports. Long names count more, because each use is stored.
func sizeOf(rules policy.Rules) (size int) {
	const bytesOfUnit = 64
	for _, r := range rules.List {
		size += 1 + len(r.Policy.Name)/bytesOfUnit + len(r.Ports) + len(r.CIDRs) + len(r.Ranges) + len(r.CIDRs6) + len(r.Ranges6)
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
		l.file = listPrefix + rand.Text()
	}
	if l.cost > largeList {
		l.cost = max(l.cost, largeTable)
	}
	return l
}

// neighbours returns the pods of a namespace on this node.
func (p *Policies) neighbours(namespace string) []*member {
	return slices.DeleteFunc(slices.Collect(maps.Keys(p.local)), func(m *member) bool { return m.namespace.name != namespace })
}

// relist finds all rules of a pod on this node, and returns the number of new lists.
func (p *Policies) relist(m *member) (made int) {
	if delete(p.stale, m); m.local == "" || p.restored[m.local] {
		return 0
	}
	neighbours, selecting := p.neighbours(m.namespace.name), p.selecting(m, policy.TierNetwork)
	var known []*ruleList
	for _, o := range neighbours {
		known = append(known, o.tenant.lists[:]...)
	}
	before := m.tenant
	m.tenant = tenantRules{}
	for i, d := range policy.Directions {
		sources := inTier(selecting, d, policy.TierNetwork)
		if len(sources) == 0 {
			continue
		}
		rules, faults := p.tierRules(m, d, sources)
		l := newRuleList(rules)
		same := slices.IndexFunc(known, func(o *ruleList) bool { return o != nil && o.sum == l.sum && reflect.DeepEqual(o.rules, rules) })
		var over []string
		switch {
		case same >= 0:
			l = known[same]
		case l.cost > maxListSize:
			over = []string{fmt.Sprintf("has more than %d rules, peers and ports", maxListSize)}
		default:
			over = rules.Over()
		}
		if m.tenant.lists[i] = l; over == nil && l.cost > 0 && !p.listsFit(neighbours) {
			m.tenant.starved = true
			over = []string{fmt.Sprintf("does not fit on its node: the pods of a namespace can have %d rules, peers and ports there, and pods with the same rules count once", maxListsOfNamespace)}
		}
		if over != nil {
			rules.List = nil
			m.tenant.lists[i], faults = newRuleList(rules), closedFaults(sources, d, over)
		} else if same < 0 {
			made++
		}
		m.tenant.faults = append(m.tenant.faults, faults...)
	}
	if m.allow != nil {
		p.relistAllowed(m, neighbours)
	}
	if m.tenant.lists[allowSlot] != before.lists[allowSlot] {
		made++
		wake(p.allowChanged)
	}
	if len(m.tenant.faults) > 0 && len(before.faults) == 0 {
		p.log.Warn("mknet cannot enforce a pod's policies as they are written", "namespace", m.namespace.name, "pod", m.name, "err", m.tenant.faults[0].message)
	}
	p.offerRoom(m, before)
	p.judge(m)
	return made
}

// listsFit checks maxListsOfNamespace. The lists that a change is replacing have as much room again.
func (p *Policies) listsFit(pods []*member) bool {
	stays := map[*ruleList]bool{}
	for _, m := range pods {
		for _, l := range m.tenant.lists {
			stays[l] = stays[l] || p.stale[m] != policyChanged
		}
	}
	delete(stays, nil)
	staying, all := 0, 0
	for l := range stays {
		if all += l.cost; stays[l] {
			staying += l.cost
		}
	}
	return staying <= maxListsOfNamespace && all <= 2*maxListsOfNamespace
}

// offerRoom lets starved pods try again if their neighbour has given up a list.
func (p *Policies) offerRoom(m *member, before tenantRules) {
	for i, l := range before.lists {
		if l == nil || l.cost == 0 || l == m.tenant.lists[i] {
			continue
		}
		for _, o := range p.neighbours(m.namespace.name) {
			if o.tenant.starved {
				p.stale[o] = max(p.stale[o], othersChanged)
			}
		}
	}
}

// staleness says why a pod waits for relist.
type staleness int

const (
	othersChanged staleness = iota + 1 // its allow list, the port numbers of its peers, or the room on its node
	policyChanged
)

// behind returns the namespaces that need catchUp.
func (p *Policies) behind() []string {
	namespaces := slices.AppendSeq(slices.Collect(maps.Keys(p.replaced)), maps.Keys(p.unplaced))
	for m := range p.stale {
		namespaces = append(namespaces, m.namespace.name)
	}
	return sorted(namespaces)
}

// changing returns true if a pod still has the groups or rules from before setTenant.
func (p *Policies) changing(namespace string) bool {
	return p.unplaced[namespace] != nil || slices.ContainsFunc(p.neighbours(namespace), func(m *member) bool { return p.stale[m] == policyChanged })
}

// catchUp takes one turn of a namespace. It fills new groups before rules use them, and removes
// old ones when no rule uses them. If it returns true, call Enforcer.CatchUp before the next turn.
func (p *Policies) catchUp(namespace string) (regrouped bool) {
	if p.unplaced[namespace] != nil {
		if !p.placeSome(namespace) {
			return false
		}
		delete(p.unplaced, namespace)
		return p.changing(namespace)
	}
	end, made := time.Now().Add(turnTime), 0
	for m := range p.stale {
		if m.namespace.name != namespace {
			continue
		}
		if made += p.relist(m); made >= turnLists || time.Now().After(end) {
			break
		}
	}
	if !p.changing(namespace) {
		p.placeLater(namespace, p.dropGroups(p.replaced[namespace]...))
		delete(p.replaced, namespace)
	}
	return false
}
