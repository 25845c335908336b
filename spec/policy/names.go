package policy

import (
	"net/netip"
	"slices"
)

// HasDomains reports whether a rule has a domain.
func (rs Rules) HasDomains() bool {
	return slices.ContainsFunc(rs.List, func(r Rule) bool { return len(r.Domains) > 0 })
}

// NeedsResolver reports whether these rules send DNS queries to mknet's resolver. If they reject
// everything, it refuses more reliably than ICMP, and records the name.
func (rs Rules) NeedsResolver() bool {
	return rs.Audit || rs.HasDomains() || rs.Reject && len(rs.List) == 0
}

// Reachable returns the rules whose domains count. In a NetworkACL they end with the first rule
// that matches every packet.
func (rs Rules) Reachable() []Rule {
	last := slices.IndexFunc(rs.List, Rule.matchesAll)
	if last < 0 || rs.Tier != TierACL {
		return rs.List
	}
	return rs.List[:last+1]
}

func (r Rule) matchesAll() bool {
	return r.Protocol == AnyProtocol && slices.ContainsFunc(r.CIDRs, isWhole) && slices.ContainsFunc(r.CIDRs6, isWhole)
}

// Confines reports whether a NetworkACL, or the groups and the list, deny egress by default, and so close something.
// Kubernetes defines its own policies for the packets of a pod's first network, so they do not count.
func (rs Rules) Confines() bool {
	if rs.Direction != Egress || rs.Tier > TierGroups || rs.Default != Deny || rs.Audit {
		return false
	}
	first := slices.IndexFunc(rs.List, func(r Rule) bool { return r.Action == Deny || r.matchesAll() })
	return first < 0 || rs.List[first].Action == Deny
}

func isWhole(p netip.Prefix) bool { return p.Bits() == 0 }

// OnlyListedNames reports whether a NetworkACL with domains refuses the names that match none of
// them. It does if it allows some names, unless it also allows TCP to every address.
func (rs Rules) OnlyListedNames() bool {
	listing, allowing := false, false
	for _, r := range rs.Reachable() {
		if r.Action == Deny {
			continue
		}
		onlyDNS := len(r.Ports) > 0 && !slices.ContainsFunc(r.Ports, func(p PortRange) bool { return p != PortRange{53, 53} })
		everywhere := slices.ContainsFunc(r.CIDRs, isWhole) || slices.ContainsFunc(r.CIDRs6, isWhole)
		if everywhere && !onlyDNS && (r.Protocol == AnyProtocol || r.Protocol == TCP) {
			return false
		}
		listing, allowing = listing || len(r.Domains) > 0, true
	}
	return listing || !allowing
}
