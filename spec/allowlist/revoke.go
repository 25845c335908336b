package allowlist

import (
	"fmt"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// Subtract takes the ports of some rules from the same peers in others.
func Subtract(rules, gone []policy.GroupEgress) (rest []policy.GroupEgress) {
	cuts := bySite(gone)
	for _, rule := range rules {
		var untouched []policy.Peer
		var narrowed []policy.GroupEgress
		for _, g := range Grants(rule) {
			ports := g.portsWithout(cuts[g.site()])
			if slices.Equal(ports, g.Ports) {
				untouched = append(untouched, g.Peer)
			} else if len(ports) > 0 {
				narrowed = append(narrowed, Grant{g.Peer, g.Protocol, ports}.rule())
			}
		}
		if len(rule.To) == 0 {
			rest = append(rest, rule)
		} else if len(untouched) > 0 { // a rule without peers would match all
			rule.To = untouched
			rest = append(rest, rule)
		}
		rest = append(rest, narrowed...)
	}
	return rest
}

// bySite returns the grants for each name and range of addresses.
func bySite(rules []policy.GroupEgress) map[policy.Peer][]Grant {
	sites := map[policy.Peer][]Grant{}
	for _, g := range Grants(rules...) {
		if g.isNamed() {
			sites[g.site()] = append(sites[g.site()], g)
		}
	}
	return sites
}

func (g Grant) portsWithout(cuts []Grant) []policy.PortRange {
	ports := g.Ports
	for _, cut := range cuts {
		if g.transport() == cut.transport() {
			ports = subtractPorts(ports, cut.Ports)
		}
	}
	return ports
}

// CheckRevoked fails if a revoked rule has closed nothing, or has opened something. Its warning names what stays
// open. neighbours are the rules for a container's network, which are open whatever its list says.
func CheckRevoked(revoked, before []policy.GroupEgress, after Set, neighbours []policy.GroupEgress) (string, error) {
	was := Grants(before...)
	now := Grants(after.Rules...)
	entries := withoutChecks(Grants(revoked...))
	for _, entry := range entries {
		if err := checkClosed(entry, was, now, after.Denials); err != nil {
			return "", err
		}
	}
	if err := checkLookups(was, Grants(Subtract(after.Rules, neighbours)...)); err != nil {
		return "", err
	}
	if near := within(now, entries...); near != "" {
		return "the policy still allows " + near, nil
	}
	return "", nil
}

// checkLookups fails if fewer rules would let more names resolve.
func checkLookups(before, after []Grant) error {
	for _, gone := range before {
		keepsAddress := func(g Grant) bool { return g.Peer.Address.IsValid() && g.includesPeer(gone) }
		if !gone.Peer.Address.IsValid() || slices.ContainsFunc(after, keepsAddress) {
			continue
		}
		matches := func(g Grant) bool { return g.Peer.Domain != "" && g.includesPeer(gone) }
		if i := slices.IndexFunc(after, matches); i >= 0 {
			return fmt.Errorf("%s would lose its fixed address, so %s would open the real site: revoke that too",
				gone.Peer.Domain, after[i])
		}
	}
	hasName := func(g Grant) bool { return g.Peer.Domain != "" }
	lostLastName := slices.ContainsFunc(before, hasName) && !slices.ContainsFunc(after, hasName)
	dns := Grant{Protocol: policy.UDP, Ports: []policy.PortRange{{From: 53, To: 53}}}
	if i := slices.IndexFunc(after, dns.sharesPorts); lostLastName && i >= 0 {
		return fmt.Errorf("without a name in the policy, mknet filters no lookups, "+
			"so a DNS server at %s would resolve every name: revoke that too, or deny the name", after[i])
	}
	return nil
}

func checkClosed(entry Grant, before, after []Grant, denials Denials) error {
	opens := func(g Grant) bool { return g.Opens(entry) }
	isEntry := func(g Grant) bool { return g.site() == entry.site() && g.sharesPorts(entry) }
	denial := denials.Covering(entry)
	wider := slices.IndexFunc(after, opens)
	switch near := within(before, entry); {
	case wider >= 0 && denial == "":
		return fmt.Errorf("%s stays open, because the policy allows %s: revoke that, or deny the entry",
			entry, after[wider])
	case slices.ContainsFunc(before, isEntry), wider < 0 && slices.ContainsFunc(before, opens):
		return nil
	case denial != "":
		return fmt.Errorf("%s is not allowed, but denied. To open it, revoke '%s'", entry, denial)
	case near != "":
		return fmt.Errorf("%s is not in the policy, which has %s", entry, near)
	}
	return fmt.Errorf("%s is not in the policy", entry)
}

// within names the first grants for the peers of some entries, or for parts of these peers.
func within(grants []Grant, entries ...Grant) string {
	const most = 8
	var names []string
	for _, g := range grants {
		if !g.isNamed() || !slices.ContainsFunc(entries, func(entry Grant) bool { return entry.includesPeer(g) }) {
			continue
		}
		if len(names) == most {
			return strings.Join(names, ", ") + " and more"
		}
		names = append(names, g.String())
	}
	return strings.Join(names, ", ")
}
