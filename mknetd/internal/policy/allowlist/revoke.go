package allowlist

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// Add is SecurityGroupSpec.Allowing, without the peers that already have these ports in other rules.
// A name below a wildcard is added, so that it stays if the wildcard is revoked.
func Add(spec policy.SecurityGroupSpec, rules []policy.GroupEgress) policy.SecurityGroupSpec {
	held := map[policy.Peer][]Grant{}
	for _, g := range Grants(spec.Egress...) {
		held[g.Peer] = append(held[g.Peer], g)
	}
	var more []policy.GroupEgress
	for _, rule := range rules {
		forAll := len(rule.To) == 0
		wanted := Grants(rule)[0].Ports
		rule.To = slices.DeleteFunc(slices.Clone(rule.To), func(peer policy.Peer) bool {
			missing := wanted
			for _, g := range held[peer] {
				if g.Protocol == rule.Protocol {
					missing = subtractPorts(missing, g.Ports)
				}
			}
			return len(missing) == 0
		})
		if forAll || len(rule.To) > 0 {
			more = append(more, rule)
		}
	}
	return spec.Allowing(more...)
}

// Subtract takes the ports of some rules from the same peers in spec. It never leaves egress open.
func Subtract(spec policy.SecurityGroupSpec, rules []policy.GroupEgress) policy.SecurityGroupSpec {
	entries := Grants(rules...)
	rest := spec
	rest.Egress = nil
	var narrowed []policy.GroupEgress
	for _, rule := range spec.Egress {
		if len(rule.To) == 0 {
			rest.Egress = append(rest.Egress, rule)
			continue
		}
		var untouched []policy.Peer
		for _, g := range Grants(rule) {
			if ports := g.portsWithout(entries); slices.Equal(ports, g.Ports) {
				untouched = append(untouched, g.Peer)
			} else if len(ports) > 0 {
				part := policy.GroupEgress{To: []policy.Peer{g.Peer}, Protocol: g.Protocol, Ports: ports}
				narrowed = append(narrowed, part)
			}
		}
		if len(untouched) > 0 { // a rule without peers would match all
			rule.To = untouched
			rest.Egress = append(rest.Egress, rule)
		}
	}
	rest = rest.Allowing(narrowed...)
	if AllowsAll(rest) && !AllowsAll(spec) {
		rest.EgressDefault = policy.Reject
	}
	return rest
}

func (g Grant) portsWithout(entries []Grant) []policy.PortRange {
	ports := g.Ports
	for _, entry := range entries {
		if g.samePeer(entry) && g.transport() == entry.transport() {
			ports = subtractPorts(ports, entry.Ports)
		}
	}
	return ports
}

// AllowsAll reports whether a policy leaves egress open, until it gets its first rule.
func AllowsAll(spec policy.SecurityGroupSpec) bool {
	return len(spec.Egress) == 0 && cmp.Or(spec.EgressDefault, policy.Allow) == policy.Allow
}

// Revoke is Subtract, but it fails if an entry would close nothing. Its warnings name what stays open.
// siblings are the subnets of a container's network, which are open whatever its list says.
func Revoke(
	spec policy.SecurityGroupSpec, rules []policy.GroupEgress, siblings ...netip.Prefix,
) (rest policy.SecurityGroupSpec, warnings []string, _ error) {
	if AllowsAll(spec) || spec.EgressDefault == policy.Audit {
		return spec, nil, errors.New("no policy of its own closes the endpoint's egress, so there is nothing to revoke")
	}
	rest = Subtract(spec, rules)
	before := Grants(spec.Egress...)
	after := Grants(rest.Egress...)
	entries := Grants(rules...)
	for _, entry := range entries {
		if err := checkClosed(entry, before, after); err != nil {
			return spec, nil, err
		}
	}
	isSibling := func(g Grant) bool { return slices.Contains(siblings, g.Peer.CIDR) }
	if err := checkLookups(before, slices.DeleteFunc(slices.Clone(after), isSibling)); err != nil {
		return spec, nil, err
	}
	if near := within(after, entries...); near != "" {
		warnings = append(warnings, "the policy still allows "+near)
	}
	return rest, warnings, nil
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
			"so a DNS server at %s would resolve every name: revoke that too, or use mknetd policy set", after[i])
	}
	return nil
}

func checkClosed(entry Grant, before, after []Grant) error {
	opens := func(g Grant) bool { return g.Opens(entry) }
	if i := slices.IndexFunc(after, opens); i >= 0 {
		return fmt.Errorf("%s stays open, because the policy allows %s: revoke that, or use mknetd policy set",
			entry, after[i])
	}
	if slices.ContainsFunc(before, opens) {
		return nil
	}
	if near := within(before, entry); near != "" {
		return fmt.Errorf("%s is not in the policy, which has %s", entry, near)
	}
	return fmt.Errorf("%s is not in the policy (see mknetd policy show)", entry)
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
