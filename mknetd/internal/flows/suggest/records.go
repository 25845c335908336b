package suggest

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/flowlog"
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
	// Host leads from the gateways of pods to the host's address on the egress. If a rule admits
	// only the gateway, the host connects from that address, so a rule needs both.
	Host map[netip.Addr]netip.Addr
	// Gateway is that of a child of `child run`. Its next run gets another one, so no rule may name it.
	Gateway netip.Addr
}

// Result is a suggested policy.
type Result struct {
	YAML string // for `mknetd policy set`, with comments
	Lost uint64 // records; then the policy may allow too little
}

// From suggests a policy for the records of an endpoint.
func From(flows []api.Flow, o Options) Result {
	r := Reader{Options: o}
	r.Add(flows)
	return r.Result()
}

// Reader is like From, for records that come in pages.
type Reader struct {
	Options
	rules   Policy
	hellos  summary.Hellos
	lost    uint64
	asked   map[string]int // allowed queries, less those that found no such name
	leftOut map[string]bool
}

// Add reads a page of records.
func (r *Reader) Add(flows []api.Flow) { r.add(r.hellos.Next(flows)) }

func (r *Reader) add(flows []api.Flow) {
	if r.asked == nil {
		r.asked, r.leftOut = map[string]int{}, map[string]bool{}
	}
	var others []api.Flow
	for _, f := range flows {
		switch {
		case f.Verdict == api.FlowsLost:
			r.lost += f.Count
		case f.Note == api.FlowNotFound:
			r.asked[f.Name] = max(r.asked[f.Name]-1, 0)
		case f.Peer.IsValid() && f.Peer == r.Gateway:
		case f.Note == api.FlowAlias: // it needs no rule
		case f.Protocol == api.FlowDNS && f.Verdict == api.FlowAllowed:
			r.asked[f.Name]++
			others = append(others, f) // search domains may belong to it
		case f.Rule != policy.ProbeAllowed.String(): // a probe needs no rule
			others = append(others, f)
		}
	}
	for _, l := range summary.Group(others) {
		if !r.allow(l.Flow) {
			r.leaveOut(l.Flow)
		}
		for _, suffix := range l.Searched {
			f := l.Flow
			// A single label means nothing without a search domain.
			if f.Name, f.Verdict, f.Note = f.Name+suffix, api.FlowDenied, ""; strings.Contains(l.Name, ".") || !r.allow(f) {
				r.leaveOut(f)
			}
		}
	}
}

func (r *Reader) allow(f api.Flow) bool {
	switch {
	// In the middle of a connection, its direction is unknown.
	case f.Verdict != api.FlowAllowed && !r.WithDenied, f.Note == api.FlowMidstream, f.Rule == flowlog.FirewallRule:
		return false
	case f.Protocol == api.FlowDNS && f.Verdict == api.FlowAllowed:
		return isPlain(f.Name) // Result decides
	case f.Protocol == api.FlowTLS && f.Verdict == api.FlowDenied && f.Note != api.FlowNotListed: // no rule for its name would help
		return false
	case f.QueryType == "PTR" && strings.HasSuffix(f.Name, ".arpa"): // programs work without these
		return false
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

func (r *Reader) leaveOut(f api.Flow) {
	r.leftOut[strings.Join(strings.Fields(fmt.Sprintln(f.Verdict, f.Protocol, summary.Target(f), f.Name, f.Note)), " ")] = true
}

// Result returns the policy for all pages.
func (r *Reader) Result() Result {
	r.add(r.hellos.Rest())
	for name, found := range r.asked {
		if found > 0 {
			r.rules.Allow(api.Flow{Protocol: api.FlowDNS, Name: name})
		}
	}
	text := r.rules.YAML() + comments("warning", r.rules.doubts()) + comments("left out", slices.Sorted(maps.Keys(r.leftOut)))
	if r.lost > 0 {
		text = "# " + LossWarning(r.lost) + "\n" + text
	}
	return Result{text, r.lost}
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
