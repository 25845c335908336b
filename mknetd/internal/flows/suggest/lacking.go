package suggest

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Lacking has the entries that workloads have used, and that their list lacks.
type Lacking struct {
	Entries  allowlist.Set
	Withheld []api.ListEntry // with the reason; see allowlist.Need.Risk
	Uses     []api.ListEntry // as in the reply
	Warnings []string
}

// AddTo writes the result into a reply.
func (l Lacking) AddTo(reply *api.List) {
	reply.Needed = l.Entries.Words()
	reply.Withheld = l.Withheld
	reply.Uses = l.Uses
	reply.Warnings = append(reply.Warnings, l.Warnings...)
}

// Learner compares the flows of workloads with their list.
type Learner struct {
	List    lists.List
	Gateway netip.Addr                 // see advice.Workload
	Host    []netip.Addr               // its addresses, if localhost:PORT would open the workload's connections to them
	Refuse  func(allowlist.Need) error // says why no list may have an entry

	needs    map[allowlist.Need]bool
	warnings []string
}

// Add takes a batch of one workload's records.
func (l *Learner) Add(flows []api.Flow) {
	if l.needs == nil {
		l.needs = map[allowlist.Need]bool{}
	}
	for _, f := range flows {
		isTCP := f.Direction == policy.Egress.String() && f.Protocol == policy.TCP.String()
		if isTCP && f.Verdict == api.FlowDenied && slices.Contains(l.Host, f.Peer) {
			l.needs[allowlist.Localhost(f.Port)] = true
		}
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
		// Without learning's rule for every name, mknet reads no hello and no request.
		if audits && need.Protocol == policy.TCP {
			need = need.WithCheck()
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
	return f.Verdict == api.FlowAllowed && f.Name == "" && f.Note != api.FlowAudited && !f.TLS && !f.HTTP
}

// Needs returns what the list lacks and may have, and warnings about the rest.
func (l *Learner) Needs() (needs []allowlist.Need, warnings []string) {
	held := l.List.Held()
	rules := allowlist.Joined(held.Rules)
	warnings = l.warnings
	for need := range l.needs {
		if need.IsLocalhost() {
			if !slices.Contains(held.HostPorts, need.Port) && !held.Denials.HasHostPort(need.Port) {
				needs = append(needs, need)
			}
			continue
		}
		if need.MetBy(rules) {
			continue
		}
		_, err := allowlist.Parse(allowlist.Options{}, need.Entry())
		if err == nil {
			err = l.Refuse(need)
		}
		if err != nil {
			warnings = append(warnings, "left out "+need.Entry()+": "+err.Error())
		} else {
			needs = append(needs, need)
		}
	}
	return needs, warnings
}

// LackingOf turns needs into entries for a list in this mode. Only learning withholds some, because audit adds none.
func LackingOf(needs []allowlist.Need, warnings []string, mode string) Lacking {
	warnings = slices.Concat(warnings, advice.UncheckedNote(needs))
	found := Lacking{Warnings: slices.Compact(slices.Sorted(slices.Values(warnings)))}
	for _, need := range WithoutIdleLookups(needs) {
		if mode == api.ListLearn && need.Risk() != "" {
			found.Withheld = append(found.Withheld, api.ListEntry{Entry: need.Entry(), Note: need.Risk()})
		} else {
			found.Entries.Rules = append(found.Entries.Rules, need.Rule())
		}
	}
	slices.SortFunc(found.Withheld, func(a, b api.ListEntry) int { return strings.Compare(a.Entry, b.Entry) })
	return found
}

// WithoutIdleLookups leaves out the lookups of names that another need has. A workload may look a name up on one
// link, and connect on another.
func WithoutIdleLookups(needs []allowlist.Need) []allowlist.Need {
	connected := map[string]bool{}
	for _, need := range needs {
		connected[need.Peer.Domain] = connected[need.Peer.Domain] || !need.IsLookup()
	}
	return slices.DeleteFunc(needs, func(n allowlist.Need) bool { return n.IsLookup() && connected[n.Peer.Domain] })
}
