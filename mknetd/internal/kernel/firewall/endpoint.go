package firewall

import (
	"fmt"
	"hash/crc32"
	"net/netip"
	"strings"

	"mknet/spec/endpoint"
)

// Two trees of chains lead a packet to its endpoint's rules: in filter by the first two
// digits of the link's name, in nat by the source address without its last byte. So
// a packet passes few rules, even with many endpoints.
const (
	filterRoot = "MKNET-FWD"
	natRoot    = "MKNET-POST"
)

// chainRule is a rule in one of our chains.
type chainRule struct {
	chainID
	rule string
}

// hop is a rule that leads to the chain next.
type hop struct {
	chainRule
	next string
}

// pathTo returns the hops to the endpoint's rules in both trees.
func pathTo(g endpoint.Generation, a netip.Addr) []hop {
	digits := g.String()
	one, two := filterRoot+"-"+digits[:1], filterRoot+"-"+digits[:2]
	net := netip.PrefixFrom(a, a.BitLen()-8).Masked()
	leaf := natRoot + "-" + strings.TrimSuffix(net.Addr().String(), ".0")
	if a.Is6() { // a chain's name has at most 28 characters
		leaf = fmt.Sprintf("%s-%08x", natRoot, crc32.ChecksumIEEE(net.Addr().AsSlice()))
	}
	return []hop{
		{chainRule{chainID{"filter", filterRoot}, "-i " + endpoint.HostLinkPrefix + digits[:1] + "+ -g " + one}, one},
		{chainRule{chainID{"filter", one}, "-i " + endpoint.HostLinkPrefix + digits[:2] + "+ -g " + two}, two},
		{chainRule{chainID{"nat", natRoot}, "-s " + net.String() + " -g " + leaf}, leaf},
	}
}

func (d dialect) pathOf(ep endpoint.Endpoint) []hop {
	return pathTo(ep.Generation, ep.IP(d.family).Address)
}

// serves returns true if the endpoint has an address of the family.
func (d dialect) serves(ep endpoint.Endpoint) bool { return !ep.IP(d.family).IsZero() }

// leadsToEndpoints returns true if the rule is a hop.
func leadsToEndpoints(rule string) bool {
	return strings.Contains(rule, " -g "+filterRoot+"-") || strings.Contains(rule, " -g "+natRoot+"-")
}

func mark(g endpoint.Generation) string { return `-m comment --comment "` + g.Alias() + `" ` }

// markOf returns the generation in a rule's comment.
func markOf(rule string) (endpoint.Generation, bool) {
	_, rest, found := strings.Cut(rule, `--comment "`+endpoint.AliasPrefix)
	digits, _, _ := strings.Cut(rest, `"`)
	g, err := endpoint.ParseGeneration(digits)
	return g, found && err == nil
}

// leafRules are the endpoint's rules at the ends of both trees.
func (d dialect) leafRules(ep endpoint.Endpoint) []chainRule {
	hops := d.pathOf(ep)
	rules := []chainRule{
		{
			chainID{"filter", hops[1].next},
			"-i " + ep.Generation.HostLink() + " " + mark(ep.Generation) + "-g " + ep.Generation.Chain(),
		},
	}
	nat, from := chainID{"nat", hops[2].next}, "-s "+only(ep.IP(d.family).Address)+" "+mark(ep.Generation)
	if ep.Guest.IsClone() { // with its parent's port, a server would take it for the parent
		rules = append(rules, chainRule{nat, from + "-j " + randomChain})
	}
	return append(rules, chainRule{nat, from + "-g MKNET-MASQUERADE"})
}

func (d dialect) chainRules(ep endpoint.Endpoint) []string {
	rules := []string{"! -s " + only(ep.IP(d.family).Address) + " " + mark(ep.Generation) + "-j DROP"}
	if ep.Guest.IsClone() {
		// A clone wakes up with its parent's connections. The reset ends them at once.
		rules = append(rules, "-p tcp -m tcp ! --tcp-flags SYN,ACK SYN -m conntrack --ctstate NEW "+mark(ep.Generation)+"-j REJECT --reject-with tcp-reset")
	}
	return append(rules, mark(ep.Generation)+"-g MKNET-PASS")
}
