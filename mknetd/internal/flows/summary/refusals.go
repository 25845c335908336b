package summary

import (
	"maps"
	"slices"
	"strings"
	"time"

	"mknet/spec/api"
)

// FirewallRule is the rule of a flow to the host or the metadata service that no policy can allow.
const FirewallRule = "firewall"

// ScanRule is the rule of an allowed flow that was dropped for its sender's share of neighbours.
const ScanRule = "neighbour-share"

const (
	// nextQueryTime is how long a program may take to try the next search domain after a denial.
	nextQueryTime = 250 * time.Millisecond
	// retryTime is how long a search may pause after a lost query: glibc and Go wait 5 s.
	retryTime = 5*time.Second + searchTime
)

// Refusals picks from the records of one pod those that its owner must hear of. Unlike Group, it
// hides the queries for search domains, and it remembers them from page to page.
type Refusals struct {
	searches searches
	held     []heldQuery
	lost     time.Time // the last gap in the records
}

// heldQuery is a refused query. It waits for the rest of its lookup.
type heldQuery struct {
	flow api.Flow
	name *queriedName
}

// NewRefusals returns the filter for a pod of this namespace.
func NewRefusals(namespace string) *Refusals {
	return &Refusals{searches: searches{namespace: namespace, names: map[string]*queriedName{}}}
}

// Waiting reports whether a later call of Next may return more, even without new records.
func (r *Refusals) Waiting() bool { return len(r.held) > 0 }

// Next takes the next page, which you have read after now. It returns the denied and the audited
// flows, and one query for each such lookup, with the name that the program has asked for.
func (r *Refusals) Next(page api.FlowPage, now time.Time) []api.Flow {
	var refused []api.Flow
	for _, f := range page.Flows {
		switch {
		case f.Verdict == api.FlowsLost:
			r.lost = f.Time
		case f.Protocol == api.FlowDNS:
			r.addQuery(f)
		case isRefused(f) && f.Note != api.FlowMidstream:
			refused = append(refused, f)
		}
	}
	if page.More && len(page.Flows) == 0 {
		return nil
	}
	if page.More {
		now = page.Flows[len(page.Flows)-1].Time
	}
	refused = append(refused, r.release(now)...)
	maps.DeleteFunc(r.searches.names, func(_ string, n *queriedName) bool { return !near(n.used, now, 2*searchTime) })
	slices.SortStableFunc(refused, func(a, b api.Flow) int { return a.Time.Compare(b.Time) })
	return refused
}

func isRefused(f api.Flow) bool { return f.Verdict == api.FlowDenied || f.Note == api.FlowAudited }

// near also limits the wait if the clock is set back.
func near(a, b time.Time, distance time.Duration) bool { return a.Sub(b).Abs() < distance }

func (r *Refusals) addQuery(f api.Flow) {
	name := r.searches.add(f)
	if isRefused(f) && !near(name.held, f.Time, searchTime) {
		name.held = f.Time
		r.held = append(r.held, heldQuery{f, name})
	}
}

// release judges the held queries after their lookups have ended.
func (r *Refusals) release(now time.Time) (refused []api.Flow) {
	var waiting []heldQuery
	for _, q := range r.held {
		wait := nextQueryTime
		if q.name.base != nil || q.name.isSearched() || strings.Contains(q.name.text, servicesLabel) {
			wait = searchTime
		}
		if near(q.flow.Time, now, wait) {
			waiting = append(waiting, q)
			continue
		}
		wanted := r.searches.wanted(q.name, q.flow.Time)
		rule, failed := r.outcome(q, wanted)
		if failed && !near(wanted.reported, q.flow.Time, searchTime) {
			wanted.reported = q.flow.Time
			q.flow.Name = wanted.text
			q.flow.Rule = rule
			refused = append(refused, q.flow)
		}
	}
	r.held = waiting
	return refused
}

// outcome reports whether a policy has made the lookup of wanted fail, and by which rule.
func (r *Refusals) outcome(q heldQuery, wanted *queriedName) (rule string, failed bool) {
	since := q.flow.Time.Add(-searchTime)
	answered := func(n *queriedName) bool { return n.asked.After(since) && n.exists() }
	if slices.ContainsFunc(wanted.forms, answered) || (wanted != q.name && answered(wanted)) {
		return "", false
	}
	bareAsked := wanted.asked.After(since)
	lacksBase := !wanted.isSearched() && r.searches.hasSearchDomain(wanted.text)
	if near(r.lost, q.flow.Time, retryTime) && (lacksBase || !bareAsked) { // the gap may hide the answer
		return "", false
	}
	for _, form := range wanted.forms {
		// Such a policy refuses only listed names, so a longer list would not help.
		if form.refused && strings.Contains(form.rule, "NetworkPolicy") {
			return form.rule, true
		}
	}
	if wanted == q.name || !bareAsked {
		return q.flow.Rule, true
	}
	return wanted.rule, wanted.refused
}
