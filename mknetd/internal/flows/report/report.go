// Package report tells the user of `mknetd run` what a job has missed, and how to allow it.
package report

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/summary"
	"mknet/mknetd/internal/policy/denylist"
	"mknet/mknetd/internal/policy/listfile"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Job is a command that has ended.
type Job struct {
	Learning
	Name    string
	Status  int
	Spec    policy.SecurityGroupSpec
	Deny    denylist.List
	Search  []string // its search domains
	Proxies []Proxy
	Flows   []api.Flow
	Relayed []Relayed
	Gateway netip.Addr // of a child kernel, where it reaches the host's localhost

	RefusedPorts []uint16 // closed TCP ports of its own localhost that it has tried; a job that learns gets them all
}

// Learning says what becomes of the records of a job that may reach everything.
type Learning struct {
	Learns     bool                     // `egressDefault: audit` is not the user's
	LearnInto  *listfile.File           // nil: the job prints a policy
	Filed      policy.SecurityGroupSpec // the rules of -f, which that policy keeps
	FiledPorts []uint16                 // the ports of localhost in these files
}

// IsGateway reports whether a flow's peer stands for the host's localhost.
func (j Job) IsGateway(peer netip.Addr) bool { return peer.IsValid() && peer == j.Gateway }

// Relayed counts the connections of one port between the host's loopback and the job's.
type Relayed struct {
	Direction   string `json:"direction"` // egress if the job has connected to the host, else ingress
	Port        uint16 `json:"port"`      // on the host
	Connections int    `json:"connections"`
}

// Report is the file of `run --report`. Scripts read these keys, and no list is null.
type Report struct {
	Name      string        `json:"name"`
	Status    int           `json:"status"`
	Denied    []summary.Row `json:"denied"`       // also losses, and what only audit has allowed
	Known     []summary.Row `json:"knownDenials"` // of --deny
	Allowed   []summary.Row `json:"allowed"`
	Localhost []Relayed     `json:"localhost"`
	Hints     []string      `json:"hints"`
	Allow     []string      `json:"allow"` // entries that cure the denials

	audits bool
	cures  map[string][]string // the same, by the name or address of their row
}

// Of returns the report on a job.
func Of(job Job) Report {
	s := sortFlows(job)
	r := Report{
		Name: job.Name, Status: job.Status, audits: !job.Learns && job.Spec.EgressDefault == policy.Audit,
		Denied: append([]summary.Row{}, summary.Of(s.missed)...), Allowed: append([]summary.Row{}, summary.Of(s.allowed)...),
		Localhost: append([]Relayed{}, job.Relayed...), Hints: []string{}, cures: map[string][]string{},
	}
	r.Known = append([]summary.Row{}, summary.Of(s.known)...)
	s.advise(&r)
	r.Hints = append(r.Hints, job.localhostHints()...)
	r.Allow = r.curesOf(r.Denied)
	return r
}

func (r Report) curesOf(rows []summary.Row) []string {
	entries := []string{}
	for _, row := range rows {
		entries = append(entries, r.cures[subject(row.Name, row.Peer)]...)
	}
	slices.Sort(entries)
	return slices.Compact(entries)
}

// sorted has a job's records, apart from the denials that it has not missed.
type sorted struct {
	Job
	allowed, missed []api.Flow
	known           []api.Flow
	found           map[string]bool // allowed names, and whether they exist
	reached         map[string]bool // names with an allowed connection
}

func sortFlows(job Job) sorted {
	s := sorted{Job: job, found: map[string]bool{}, reached: map[string]bool{}}
	var hellos summary.Hellos
	known, flows := job.splitKnown(append(hellos.Next(job.Flows), hellos.Rest()...))
	s.known = known
	for _, f := range flows {
		if f.Verdict == api.FlowAllowed && f.Protocol == api.FlowDNS {
			s.found[f.Name] = f.Note != api.FlowNotFound
		} else if f.Verdict == api.FlowAllowed && f.Name != "" {
			s.reached[f.Name] = true
		}
	}
	for _, f := range flows {
		switch audited := !job.Learns && f.Note == api.FlowAudited; {
		case s.isSearch(f):
		case f.Verdict == api.FlowAllowed && s.IsGateway(f.Peer): // Relayed has these
		case f.Note == api.FlowNotFound: // no row of its own, but both tables need it to fold search domains
			s.allowed, s.missed = append(s.allowed, f), append(s.missed, f)
		case f.Verdict == api.FlowAllowed && !audited:
			s.allowed = append(s.allowed, f)
		case !s.isHarmless(f):
			s.missed = append(s.missed, f)
		}
	}
	return s
}

// isSearch reports whether a query has only tried a search domain on an allowed name.
// A single label means nothing without a search domain, so the program may need that query.
func (s sorted) isSearch(f api.Flow) bool {
	return f.Protocol == api.FlowDNS && !s.found[f.Name] && slices.ContainsFunc(s.Search, func(domain string) bool {
		name, cut := cutSearch(f.Name, domain)
		return cut && s.found[name] && strings.Contains(name, ".")
	})
}

// isHarmless is true for the denials that a program works without.
func (s sorted) isHarmless(f api.Flow) bool {
	switch {
	case f.Note == api.FlowMidstream, f.Direction == policy.Ingress.String(): // a late packet, or not the job's
		return true
	case f.Protocol != api.FlowDNS:
		return summary.IsQUIC(f) && s.reached[f.Name]
	}
	return f.QueryType == "PTR" && strings.HasSuffix(f.Name, ".arpa") || isService(f) && s.reached[siteOf(f.Name)]
}

// isService is true for a query such as apt's for _http._tcp.example.org.
func isService(f api.Flow) bool {
	return f.Protocol == api.FlowDNS && strings.HasPrefix(f.Name, "_") && !isAddressQuery(f)
}

func isAddressQuery(f api.Flow) bool { return f.QueryType == "A" || f.QueryType == "AAAA" }

// siteOf removes the labels of a service from a name.
func siteOf(name string) string {
	for strings.HasPrefix(name, "_") {
		_, name, _ = strings.Cut(name, ".")
	}
	return name
}
