package containers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// History passes on the flow records of a network's containers, also of ended ones.
type History func(ctx context.Context, network string, since time.Time, use func([]api.Flow)) error

// needed returns the entries that the containers have used, and that the list lacks.
func (n namedNetwork) needed(
	ctx context.Context, history History, ofContainers []links.Range,
) (entries, warnings []string, _ error) {
	denied, err := deniedBy(n.member())
	if err != nil {
		return nil, nil, err
	}
	needs := map[allowlist.Need]bool{}
	err = history(ctx, n.attached, n.Since, func(flows []api.Flow) {
		asked := namesAsked(flows)
		workload := advice.Workload{Deny: denied, Flows: slices.DeleteFunc(flows, needsNoEntry)}
		found, doubts := suggest.Needs(workload, policy.SecurityGroupSpec{})
		warnings = append(warnings, doubts...)
		for _, need := range found {
			if need.IsLookup() && !asked[need.Peer.Domain] {
				continue // it only shares an address, since a lookup before learning began
			}
			if slices.ContainsFunc(ofContainers, func(r links.Range) bool { return r.Prefix.Overlaps(need.Peer.CIDR) }) {
				warnings = append(warnings, fmt.Sprintf("left out %s: another container may get this address later. "+
					"Connect both to one network", need.Entry()))
				continue
			}
			// Without learning's rule for every name, mknet reads no hello.
			isHTTPS := need.Peer.Domain != "" && need.Protocol == policy.TCP && need.Port == 443
			if isHTTPS && modeOf(n.Options) == api.ListAudit {
				need.Protocol = policy.TLS
			}
			needs[need] = true
		}
	})
	entries, ofHost := n.lacking(slices.Collect(maps.Keys(needs)))
	warnings = append(warnings, ofHost...)
	slices.Sort(warnings)
	return entries, slices.Compact(warnings), err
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

func (n namedNetwork) lacking(needs []allowlist.Need) (entries, warnings []string) {
	connected := map[string]bool{} // one container may only look up a name to which another connects
	for _, need := range needs {
		if !need.IsLookup() {
			connected[need.Peer.Domain] = true
		}
	}
	rules := policy.SecurityGroupSpec{}.Allowing(n.list().Rules...).Egress
	for _, need := range needs {
		if need.MetBy(rules) || (need.IsLookup() && connected[need.Peer.Domain]) {
			continue
		}
		entry := need.Entry()
		parsed, err := allowlist.Parse(allowlist.Options{}, entry)
		if err == nil {
			err = RefuseHost(parsed.Rules, n.gateways...)
		}
		if err != nil {
			warnings = append(warnings, fmt.Sprintf("left out %s: %v", entry, err))
			continue
		}
		entries = append(entries, parsed.Entries()...)
	}
	slices.Sort(entries)
	return entries, warnings
}
