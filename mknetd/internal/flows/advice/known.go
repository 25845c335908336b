package advice

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// IsKnown reports whether a record is about a denial of the list, whatever its verdict.
func (w Workload) IsKnown(f api.Flow) bool {
	if f.Direction != policy.Egress.String() || f.Verdict == api.FlowsLost {
		return false
	}
	if strings.HasPrefix(f.Entry, allowlist.DenialMark) { // it may be younger than w.Deny
		return true
	}
	if len(w.Deny) == 0 {
		return false
	}
	if f.Protocol == api.FlowDNS {
		return slices.ContainsFunc(w.meantNames(f.Name), func(name string) bool {
			return w.Deny.Has(allowlist.Lookup(name))
		})
	}
	if w.IsToLocalhost(f) && w.Deny.HasHostPort(f.Port) {
		return true
	}
	protocol, _ := policy.ParseProtocol(f.Protocol)
	denies := func(peer policy.Peer) bool {
		return w.Deny.Has(allowlist.Need{Peer: peer, Protocol: protocol, Port: f.Port})
	}
	return denies(policy.Peer{Domain: f.Name}) || denies(policy.Peer{CIDR: netip.PrefixFrom(f.Peer, f.Peer.BitLen())})
}

// meantNames returns the name of a query, also without the labels of a service and without a search domain.
func (w Workload) meantNames(asked string) []string {
	names := []string{asked, siteOf(asked)}
	for _, domain := range w.Search {
		if name, cut := cutSearch(siteOf(asked), domain); cut {
			names = append(names, name)
		}
	}
	return names
}

func cutSearch(name, domain string) (string, bool) {
	return strings.CutSuffix(name, "."+strings.ToLower(strings.TrimSuffix(domain, ".")))
}

func (w Workload) lists(name string) bool { return allowlist.Lookup(name).MetBy(w.Spec.Egress) }
