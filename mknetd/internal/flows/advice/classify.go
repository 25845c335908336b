package advice

import (
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// classified sorts a workload's records by their outcome. It leaves out harmless denials.
type classified struct {
	Workload
	Allowed []api.Flow
	Missed  []api.Flow // denials that matter, and what only audit has allowed
	Known   []api.Flow // denials of the Deny list

	found   map[string]bool // allowed names, and whether they exist
	reached map[string]bool // names with an allowed connection
}

func classify(w Workload) classified {
	c := classified{
		Workload: w,
		found:    map[string]bool{},
		reached:  map[string]bool{},
	}
	flows := summary.Settled(w.Flows)
	type question struct{ name, kind string }
	answered := map[question]bool{}
	allowed := 0
	for _, f := range flows {
		if f.Verdict == api.FlowAllowed && (w.Learns || f.Note != api.FlowAudited) {
			allowed++
		}
		if f.Verdict == api.FlowAllowed && f.Protocol == api.FlowDNS {
			answered[question{f.Name, f.QueryType}] = f.Note != api.FlowNotFound // it follows the query's own record
		} else if f.Verdict == api.FlowAllowed && f.Name != "" {
			c.reached[f.Name] = true
		}
	}
	for q, exists := range answered {
		c.found[q.name] = c.found[q.name] || exists // some servers deny a name for one type
	}
	c.Allowed = slices.Grow(c.Allowed, allowed)
	c.Missed = slices.Grow(c.Missed, len(flows)-allowed)
	for _, f := range flows {
		// A known connection that has reached a real address stays, so that the report hides no traffic.
		known := w.IsKnown(f)
		if known && f.Verdict != api.FlowDenied && f.Protocol == api.FlowDNS && f.Note == api.FlowAudited {
			f.Note = "" // it only tries a search domain or a service
		}
		switch audited := !w.Learns && f.Note == api.FlowAudited; {
		case known && f.Verdict == api.FlowDenied:
			c.Known = append(c.Known, f)
		case c.isSearch(f), f.Note == api.FlowFailed:
		case f.Verdict == api.FlowAllowed && c.isGateway(f.Peer): // the relay counts these
		case f.Note == api.FlowNotFound: // no row of its own, but both tables need it to fold search domains
			c.Allowed = append(c.Allowed, f)
			c.Missed = append(c.Missed, f)
		case f.Verdict == api.FlowAllowed && !audited:
			c.Allowed = append(c.Allowed, f)
		case !c.isHarmless(f):
			c.Missed = append(c.Missed, f)
		}
	}
	return c
}

// isSearch reports whether a query has only tried a search domain on an allowed name.
// A single label means nothing without a search domain, so the program may need that query.
func (c classified) isSearch(f api.Flow) bool {
	return f.Protocol == api.FlowDNS && !c.found[f.Name] && slices.ContainsFunc(c.Search, func(domain string) bool {
		name, cut := cutSearch(f.Name, domain)
		return cut && c.found[name] && strings.Contains(name, ".")
	})
}

// isHarmless is true for the denials that a program works without.
func (c classified) isHarmless(f api.Flow) bool {
	switch {
	case f.Note == api.FlowMidstream, f.Direction == policy.Ingress.String(): // a late packet, or not the workload's
		return true
	case f.Protocol != api.FlowDNS:
		return summary.IsQUIC(f) && c.reached[f.Name]
	}
	return f.QueryType == "PTR" && strings.HasSuffix(f.Name, ".arpa") || isService(f) && c.reached[siteOf(f.Name)]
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
