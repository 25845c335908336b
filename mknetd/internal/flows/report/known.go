package report

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/denylist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// IsKnown reports whether a record is about an entry of --deny, whatever its verdict.
func (j Job) IsKnown(f api.Flow) bool {
	if f.Direction != policy.Egress.String() || f.Verdict == api.FlowsLost {
		return false
	}
	if f.Protocol == api.FlowDNS {
		return slices.ContainsFunc(j.meantNames(f.Name), func(name string) bool {
			return j.Deny.Has(allowlist.Lookup(name))
		})
	}
	if j.isToLocalhost(f) && j.Deny.HasHostPort(f.Port) {
		return true
	}
	protocol, _ := policy.ParseProtocol(f.Protocol)
	denies := func(peer policy.Peer) bool {
		return j.Deny.Has(allowlist.Need{Peer: peer, Protocol: protocol, Port: f.Port})
	}
	return denies(policy.Peer{Domain: f.Name}) || denies(policy.Peer{CIDR: netip.PrefixFrom(f.Peer, f.Peer.BitLen())})
}

// meantNames returns the name of a query, also without the labels of a service and without a search domain.
func (j Job) meantNames(asked string) []string {
	names := []string{asked, siteOf(asked)}
	for _, domain := range j.Search {
		if name, cut := cutSearch(siteOf(asked), domain); cut {
			names = append(names, name)
		}
	}
	return names
}

func cutSearch(name, domain string) (string, bool) {
	return strings.CutSuffix(name, "."+strings.ToLower(strings.TrimSuffix(domain, ".")))
}

// splitKnown takes the known denials out of the records. A connection that has reached a real
// address stays, so that the report hides no traffic.
func (j Job) splitKnown(flows []api.Flow) (known, others []api.Flow) {
	for _, f := range flows {
		switch {
		case !j.IsKnown(f):
			others = append(others, f)
		case f.Verdict == api.FlowDenied:
			known = append(known, f)
		case j.leadsNowhere(f):
			f.Verdict = api.FlowDenied
			f.Note = ""
			known = append(known, f)
		case f.Protocol == api.FlowDNS && f.Note == api.FlowAudited: // it only tries a search domain or a service
			f.Note = ""
			others = append(others, f)
		default:
			others = append(others, f)
		}
	}
	return known, others
}

func (j Job) leadsNowhere(f api.Flow) bool {
	if f.Protocol == api.FlowDNS {
		return j.Deny.HasName(f.Name) && j.lists(f.Name)
	}
	return f.Peer == denylist.Nowhere // the resolver of release 0.5 hands it out
}

func (j Job) lists(name string) bool { return allowlist.Lookup(name).MetBy(j.Spec.Egress) }
