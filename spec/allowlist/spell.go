package allowlist

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// isEntry reports whether a list can say the grant.
func (g Grant) isEntry() bool {
	_, known := protocols[g.Protocol.String()]
	isIdle := entry{peer: g.Peer}.whyIdle(service{}) != nil // its entry is refused, or opens a port of the host
	return known && g.isNamed() && !g.Peer.Address.IsValid() && !isIdle
}

// word returns the entry for a grant with one range of ports. It is empty for a rule that opens nothing, if its entry
// would open a port of the host.
func (g Grant) word() string {
	e := entry{peer: g.Peer}
	if g.Peer.Domain != "*" && morePorts.MatchString(g.Peer.Domain) { // the name 80-90 must not become ports
		g.Peer.Domain += "."
	}
	text := g.String()
	switch {
	case text == "localhost":
		return text
	case e.isHostPort(service{protocol: g.Protocol}):
		return ""
	case !strings.ContainsAny(text, ".:/"): // a bare word may be prose, and a bare * a bullet
		text += fmt.Sprint(":", httpsPort)
	}
	if g.Peer.Private {
		text += "/private"
	}
	return text
}

// Joined returns the same few rules for equal grants in any order.
func Joined(rules []policy.GroupEgress) []policy.GroupEgress {
	var single []policy.GroupEgress
	for _, g := range Grants(rules...) {
		for _, ports := range g.Ports {
			single = append(single, Grant{g.Peer, g.Protocol, []policy.PortRange{ports}}.rule())
		}
	}
	slices.SortFunc(single, func(a, b policy.GroupEgress) int {
		return cmp.Or(
			slices.CompareFunc(a.To, b.To, comparePeers),
			cmp.Compare(a.Protocol, b.Protocol),
			slices.CompareFunc(a.Ports, b.Ports, compareRanges),
		)
	})
	return policy.SecurityGroupSpec{}.Allowing(single...).Egress
}

func comparePeers(a, b policy.Peer) int {
	if order := cmp.Or(strings.Compare(a.Domain, b.Domain), a.CIDR.Compare(b.CIDR)); order != 0 || a.Private == b.Private {
		return order
	}
	if a.Private {
		return 1
	}
	return -1
}

func compareRanges(a, b policy.PortRange) int {
	return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
}

// EntryOf returns the entry by which a rule matches a name or an address, or "".
func EntryOf(r policy.Rule, name string, address netip.Addr) string {
	g := Grant{Peer: matchingPeer(r, name, address), Protocol: r.Protocol, Ports: r.Ports}
	if len(g.Ports) == 0 {
		g.Ports = allPorts
	}
	if r.TLS {
		g.Protocol = policy.TLS
	} else if r.HTTP {
		g.Protocol = policy.HTTP
	}
	switch {
	case g.isNamed() && r.Action == policy.Deny:
		return g.denialWord()
	case g.isEntry() && g.Peer.Private:
		return g.word()
	case g.isEntry():
		return g.String()
	}
	return ""
}

// matchingPeer prefers the narrowest name.
func matchingPeer(r policy.Rule, name string, address netip.Addr) (peer policy.Peer) {
	patterns := policy.Patterns(name)
	for _, d := range r.Domains {
		narrower := d.Pattern == patterns[0] || (len(d.Pattern) > len(peer.Domain) && peer.Domain != patterns[0])
		if name != "" && narrower && slices.Contains(patterns, d.Pattern) {
			peer.Domain = d.Pattern
			peer.Private = d.Private && r.Action != policy.Deny
		}
	}
	networks := slices.Concat(r.CIDRs, r.CIDRs6)
	at := slices.IndexFunc(networks, func(p netip.Prefix) bool { return p.Contains(address.Unmap()) })
	if peer.Domain == "" && at >= 0 {
		peer.CIDR = networks[at]
	}
	return peer
}
