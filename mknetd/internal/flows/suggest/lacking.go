package suggest

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Lacking has the entries that workloads have used, and that their list lacks.
type Lacking struct {
	Entries  allowlist.Set
	Withheld []api.ListEntry // with the reason; see allowlist.Need.Risk
	Warnings []string
}

// AddTo writes the result into a reply.
func (l Lacking) AddTo(reply *api.List) {
	reply.Needed = l.Entries.Words()
	reply.Withheld = l.Withheld
	reply.Warnings = append(reply.Warnings, l.Warnings...)
}

// Learner compares the flows of workloads with their list.
type Learner struct {
	List    lists.List
	Gateway netip.Addr                 // see advice.Workload
	Refuse  func(allowlist.Need) error // says why no list may have an entry

	needs    map[allowlist.Need]bool
	warnings []string
}

// Add takes a batch of one workload's records.
func (l *Learner) Add(flows []api.Flow) {
	if l.needs == nil {
		l.needs = map[allowlist.Need]bool{}
	}
	asked := namesAsked(flows)
	audits := l.List.ActiveMode() == api.ListAudit
	workload := advice.Workload{Deny: l.List.Held().Denials, Gateway: l.Gateway}
	workload.Flows = slices.DeleteFunc(flows, needsNoEntry)
	found, doubts := Needs(workload, policy.SecurityGroupSpec{})
	l.warnings = append(l.warnings, doubts...)
	for _, need := range found {
		if need.IsLookup() && !asked[need.Peer.Domain] {
			continue // it only shares an address, since a lookup before learning began
		}
		// Without learning's rule for every name, mknet reads no hello.
		if audits && need.Peer.Domain != "" && need.Protocol == policy.TCP && need.Port == 443 {
			need.Protocol = policy.TLS
		}
		l.needs[need] = true
	}
}

func namesAsked(flows []api.Flow) map[string]bool {
	asked := map[string]bool{}
	for _, f := range flows {
		if f.Protocol == api.FlowDNS {
			asked[f.Name] = true
		}
	}
	return asked
}

// needsNoEntry is true for a flow that a rule has allowed by its address, such as one between siblings.
func needsNoEntry(f api.Flow) bool {
	return f.Verdict == api.FlowAllowed && f.Name == "" && f.Note != api.FlowAudited && !f.TLS
}

// Lacking returns the result. Only learning withholds entries, because audit adds none.
func (l *Learner) Lacking() Lacking {
	connected := map[string]bool{} // one container may only look up a name to which another connects
	for need := range l.needs {
		connected[need.Peer.Domain] = connected[need.Peer.Domain] || !need.IsLookup()
	}
	held := allowlist.Joined(l.List.Held().Rules)
	learns := l.List.ActiveMode() == api.ListLearn
	found := Lacking{Warnings: l.warnings}
	for need := range l.needs {
		if need.MetBy(held) || (need.IsLookup() && connected[need.Peer.Domain]) {
			continue
		}
		_, err := allowlist.Parse(allowlist.Options{}, need.Entry())
		if err == nil {
			err = l.Refuse(need)
		}
		switch {
		case err != nil:
			found.Warnings = append(found.Warnings, "left out "+need.Entry()+": "+err.Error())
		case learns && need.Risk() != "":
			found.Withheld = append(found.Withheld, api.ListEntry{Entry: need.Entry(), Note: need.Risk()})
		default:
			found.Entries.Rules = append(found.Entries.Rules, need.Rule())
		}
	}
	slices.SortFunc(found.Withheld, func(a, b api.ListEntry) int { return strings.Compare(a.Entry, b.Entry) })
	found.Warnings = slices.Compact(slices.Sorted(slices.Values(found.Warnings)))
	return found
}
