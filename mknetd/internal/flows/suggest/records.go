package suggest

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// maxComments limits each kind of comment in a suggestion.
const maxComments = 50

// Options change a suggestion.
type Options struct {
	WithDenied bool
	// ChecksNames gives QUIC a tls rule for its fallback, because a udp rule would open all sites of the address.
	ChecksNames bool
	// Learns makes comments of the egress rules with a risk, see allowlist.Need.Risk.
	Learns bool
	// Private spares names with private addresses from that, because the user has agreed to them.
	Private bool
	// Host leads from the gateways of pods to the host's address on the egress. If a rule admits
	// only the gateway, the host connects from that address, so a rule needs both.
	Host map[netip.Addr]netip.Addr
	// Gateway is that of a child of `child run`. Its next run gets another one, so no rule may name it.
	Gateway netip.Addr
	// Keep has rules that the policy gets in any case.
	Keep policy.SecurityGroupSpec
	// Ignore selects records that get no rule and no comment. It may be nil.
	Ignore func(api.Flow) bool
}

// Result is a suggested policy.
type Result struct {
	YAML string // for `mknetd policy set`, with comments
	Lost uint64 // records; then the policy may allow too little
}

// From suggests a policy for the records of an endpoint.
func From(flows []api.Flow, o Options) Result {
	r := read(flows, o)
	r.rules.withholds = o.Learns
	r.rules.private = o.Private
	warnings := append(r.rules.doubts(), advice.UncheckedNote(r.rules.egressNeeds())...)
	if o.WithDenied {
		warnings = append(warnings, r.adviser.Causes()...)
	}
	text := r.rules.YAML() + comments("warning", warnings) + comments("left out", slices.Sorted(maps.Keys(r.leftOut)))
	if r.lost > 0 {
		text = "# " + LossWarning(r.lost) + "\n" + text
	}
	return Result{text, r.lost}
}

// reader turns records into rules.
type reader struct {
	Options
	rules   Policy
	adviser *advice.Adviser // only for WithDenied
	lost    uint64
	asked   map[string]int // allowed queries, less those that found no such name
	leftOut map[string]bool
}

func read(flows []api.Flow, o Options) *reader {
	r := &reader{Options: o, rules: Policy{kept: o.Keep}, asked: map[string]int{}, leftOut: map[string]bool{}}
	if o.WithDenied {
		r.adviser = advice.New(advice.Workload{Flows: flows})
	}
	r.add(summary.Settled(flows))
	for name, found := range r.asked {
		if found > 0 {
			r.rules.Allow(api.Flow{Protocol: api.FlowDNS, Name: name})
		}
	}
	return r
}

func (r *reader) add(flows []api.Flow) {
	others := make([]api.Flow, 0, len(flows))
	for _, f := range flows {
		switch {
		case f.Verdict == api.FlowsLost:
			r.lost += f.Count
		case r.Ignore != nil && r.Ignore(f):
		case f.Note == api.FlowNotFound:
			r.asked[f.Name] = max(r.asked[f.Name]-1, 0)
		case f.Peer.IsValid() && f.Peer == r.Gateway:
		case f.Note == api.FlowAlias && f.Verdict == api.FlowAllowed, f.Note == api.FlowFailed: // it needs no rule
		case f.Protocol == api.FlowDNS && f.Verdict == api.FlowAllowed:
			r.asked[f.Name]++
			others = append(others, f) // search domains may belong to it
		case f.Rule != policy.ProbeAllowed.String(): // a probe needs no rule
			others = append(others, f)
		}
	}
	for l := range summary.Group(others) {
		if !r.allow(l) {
			r.leaveOut(l.Flow)
		}
		for i, suffix := range l.Searched {
			searched := summary.Line{Flow: l.Flow}
			searched.Name += suffix
			searched.Verdict = api.FlowDenied
			searched.Note = ""
			// A single label means nothing without a search domain. If it is denied, its cure has the first one.
			needed := !strings.Contains(l.Name, ".") && (i == 0 || l.Verdict == api.FlowAllowed)
			if !needed || !r.allow(searched) {
				r.leaveOut(searched.Flow)
			}
		}
	}
}

// cure allows a denied flow or lookup as the summary of `mknetd run` advises.
func (r *reader) cure(l summary.Line) bool {
	need, ok := r.adviser.Cure(l)
	switch {
	case !ok, need.Peer.Domain != "" && !isPlain(need.Peer.Domain):
		return false
	case need.IsLookup():
		return r.rules.Allow(api.Flow{Protocol: api.FlowDNS, Name: need.Peer.Domain})
	case l.HandedOver && need.Peer.Domain != "":
		need.Peer.Address = l.Peer
	}
	return r.rules.add(target{l.Direction, need.Protocol, need.Peer}, need.Port)
}

func (r *reader) allow(l summary.Line) bool {
	f := l.Flow
	switch {
	// In the middle of a connection, its direction is unknown.
	case f.Verdict != api.FlowAllowed && !r.WithDenied, f.Note == api.FlowMidstream, f.Rule == summary.FirewallRule:
		return false
	case f.Verdict != api.FlowAllowed && f.Direction == policy.Egress.String():
		return r.cure(l)
	case f.Protocol == api.FlowDNS:
		return isPlain(f.Name) // read decides
	}
	if r.ChecksNames && summary.IsQUIC(f) {
		r.leftOut["QUIC to "+f.Name+", because mknet cannot check its server name; programs fall back to TLS"] = true
		f.Protocol = api.FlowTLS
	}
	if other := f; f.Direction == policy.Ingress.String() && r.Host[f.Peer].IsValid() {
		other.Peer = r.Host[f.Peer]
		r.rules.Allow(other)
	}
	return r.rules.Allow(f)
}

func (r *reader) leaveOut(f api.Flow) {
	r.leftOut[strings.Join(strings.Fields(fmt.Sprintln(f.Verdict, f.Protocol, f.Target(), f.Name, f.Note)), " ")] = true
}

// LossWarning returns the warning for Result.Lost.
func LossWarning(lost uint64) string {
	return fmt.Sprintf("warning: %d records were lost, so this policy may allow too little", lost)
}

func comments(kind string, lines []string) (text string) {
	if len(lines) > maxComments {
		lines = append(lines[:maxComments], fmt.Sprint(len(lines)-maxComments, " more"))
	}
	for _, line := range lines {
		text += "# " + kind + ": " + line + "\n"
	}
	return text
}
