package enforcer

import (
	"cmp"
	"slices"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/policy"
)

// A tenant writes a pod's allow list, so the list must only narrow. It needs the tier of groups,
// because only that tier checks server names. But rules of one tier add up. So the list gets the
// tier only if no group has egress rules there, and otherwise the pod's egress is closed.
// A list that only audits must neither close nor open anything, so it leaves the tier to such a group.

func isGroupEgress(r policy.Rules) bool {
	return r.Tier == policy.TierGroups && r.Direction == policy.Egress
}

func (l *layers) groupEgress() *table { return l.tables[0][policy.TierGroups] }

// listCloses returns true if the endpoint has an allow list that it cannot use.
func (ep *endpoint) listCloses() bool {
	if ep.pod == none { // for example, it was deleted by force and still runs
		return ep.HadList
	}
	return ep.listMeetsGroups() && !ep.listYields()
}

// listYields returns true if the endpoint's groups stay in the place of a list that only audits.
func (ep *endpoint) listYields() bool {
	return ep.listMeetsGroups() && ep.pod.groupEgress().rules.Audit
}

func (ep *endpoint) listMeetsGroups() bool {
	groups := ep.documents.groupEgress()
	limits := groups != nil && (groups.rules.Default != policy.Pass || len(groups.rules.List) > 0)
	return ep.pod.groupEgress() != nil && limits
}

func (ep *endpoint) hasList() bool { return ep.pod.groupEgress() != nil || ep.listCloses() }

// tableLocked returns the table that judges a direction and tier of an endpoint, or nil.
func (e *Enforcer) tableLocked(ep *endpoint, direction, tier int) *table {
	if direction == 0 && tier == int(policy.TierGroups) {
		switch {
		case ep.listCloses():
			return e.emptyList
		case ep.listYields():
			return ep.documents.groupEgress()
		}
	}
	return cmp.Or(ep.pod.tables[direction][tier], ep.documents.tables[direction][tier])
}

// rules returns the rules of those tables.
func (ep *endpoint) rules() []policy.Rules {
	all := slices.Clone(ep.documents.rules)
	if ep.listYields() {
		return append(all, slices.DeleteFunc(slices.Clone(ep.pod.rules), isGroupEgress)...)
	}
	if ep.hasList() {
		all = slices.DeleteFunc(all, isGroupEgress)
	}
	all = append(all, ep.pod.rules...)
	if ep.listCloses() {
		return append(slices.DeleteFunc(all, isGroupEgress), kubepod.EmptyList())
	}
	return all
}

// HasList returns true if the endpoint's pod has an allow list.
func (e *Enforcer) HasList(ep Endpoint) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if pod := e.podLocked(ep); pod != nil {
		return pod.groupEgress() != nil
	}
	return ep.HadList
}

// ListFault tells a tenant why the allow list of a pod is not in force. It is empty if the list is.
func (e *Enforcer) ListFault(key string) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	pod := cmp.Or(e.pods[key], none)
	switch list := pod.groupEgress(); {
	case list == nil:
		return ""
	case e.kernel == nil:
		return "the allow list is not in force, because the node cannot enforce policies: `kubectl mknet doctor` tells an administrator why"
	case len(list.over) > 0 && list.rules.Audit:
		return "egress would be closed: the allow list " + list.over[0]
	case len(list.over) > 0:
		return "egress is closed: the allow list " + list.over[0]
	}
	for a, ep := range e.endpoints {
		switch {
		case ep.pod != pod:
		case e.points[a].tables[0][policy.TierGroups] != e.tableLocked(ep, 0, int(policy.TierGroups)):
			return "the pod still has its earlier rules, because the node's kernel has refused the allow list. mknetd tries again"
		case ep.listYields():
			return "egress would be closed: a SecurityGroup or the endpoint's own policy limits it, " +
				"and an allow list cannot be combined with these. They stay in force, and the list reports nothing"
		case ep.listCloses():
			return "egress is closed: a SecurityGroup or the endpoint's own policy limits it, and an allow list cannot be combined with these. Remove the list, or ask an administrator"
		}
	}
	return ""
}
