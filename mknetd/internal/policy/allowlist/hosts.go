package allowlist

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// maxHosts limits the names that wildcards take from a hosts file.
const maxHosts = 256

// WithHosts makes allowed names resolve as the host's /etc/hosts says. The sandbox cannot get that
// file, because only an answer of the resolver opens an address.
// others are the further rules of the same policy.
func WithHosts(
	rules []policy.GroupEgress, file string, others []policy.GroupEgress,
) (_ []policy.GroupEgress, warnings []string) {
	hosts := readHosts(file)
	if len(hosts) == 0 {
		return rules, nil
	}
	dropChosen(hosts, slices.Concat(rules, others))
	reachable, blocked := byWildcard(hosts)
	var more []policy.GroupEgress
	rules = slices.Clone(rules)
	for i, rule := range rules {
		rules[i].To = slices.Clone(rule.To)
		for j, peer := range rule.To {
			switch a, listed := hosts[peer.Domain]; {
			case a.IsGlobalUnicast(): // root has chosen this address, and not the name's owner
				rules[i].To[j] = policy.Peer{Domain: peer.Domain, Address: a, Private: true}
			case listed && peer.Domain != "localhost":
				warnings = append(warnings, fmt.Sprintf("/etc/hosts gives %s the address %s, which a name never opens, so DNS resolves it. For a server of this host, allow localhost:PORT", peer.Domain, a))
			case strings.HasPrefix(peer.Domain, "*"):
				if name := blocked[peer.Domain]; name != "" && peer.Domain != "*" {
					warnings = append(warnings, fmt.Sprintf("%s also opens %s, although /etc/hosts blocks it", peer.Domain, name))
				}
				for _, name := range reachable[peer.Domain] {
					if len(more) > maxHosts {
						break
					}
					if a := hosts[name]; peer.Private || !a.IsPrivate() {
						more = append(more, policy.GroupEgress{To: []policy.Peer{{Domain: name, Address: a, Private: peer.Private}}, Protocol: rule.Protocol, Ports: rule.Ports})
					}
				}
			}
		}
	}
	if len(more) > maxHosts {
		return rules, append(fewWarnings(warnings), "wildcards match too many names of /etc/hosts, so DNS resolves these. Allow a name itself to get its address from that file")
	}
	return policy.SecurityGroupSpec{Egress: rules}.Allowing(more...).Egress, fewWarnings(warnings)
}

// WithLookups makes the other names of a hosts file resolve too, for a policy that only audits.
func WithLookups(spec policy.SecurityGroupSpec, file string) policy.SecurityGroupSpec {
	hosts := readHosts(file)
	dropChosen(hosts, spec.Egress)
	reachable, _ := byWildcard(hosts)
	names := reachable["*"]
	var lookups []policy.GroupEgress
	for _, name := range names[:min(len(names), maxHosts)] {
		need := Lookup(name)
		lookups = append(lookups, policy.GroupEgress{
			To:       []policy.Peer{{Domain: name, Address: hosts[name], Private: true}},
			Protocol: need.Protocol,
			Ports:    []policy.PortRange{{From: need.Port, To: need.Port}},
		})
	}
	return spec.Allowing(lookups...)
}

// FromHosts returns the names to which a policy gives the same address as a hosts file.
func FromHosts(spec policy.SecurityGroupSpec, file string) (peers []policy.Peer) {
	hosts := readHosts(file)
	for _, g := range Grants(spec.Egress...) {
		if a, ok := hosts[g.Peer.Domain]; ok && a == g.Peer.Address {
			peers = append(peers, g.Peer)
			delete(hosts, g.Peer.Domain)
		}
	}
	return peers
}

// dropChosen removes the names for which the policy has an address, because the user's own choice counts more.
func dropChosen(hosts map[string]netip.Addr, rules []policy.GroupEgress) {
	chosen := map[string]bool{}
	for _, rule := range rules {
		for _, peer := range rule.To {
			if peer.Address.IsValid() {
				chosen[peer.Domain] = true
			}
		}
	}
	if len(chosen) == 0 {
		return
	}
	maps.DeleteFunc(hosts, func(name string, _ netip.Addr) bool {
		return slices.ContainsFunc(policy.Patterns(name), func(pattern string) bool { return chosen[pattern] })
	})
}

// byWildcard returns for each wildcard the names with a usable address, and one name that the file blocks.
func byWildcard(hosts map[string]netip.Addr) (reachable map[string][]string, blocked map[string]string) {
	reachable = map[string][]string{}
	blocked = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		for _, wildcard := range policy.Patterns(name)[1:] {
			if a := hosts[name]; a.IsGlobalUnicast() {
				reachable[wildcard] = append(reachable[wildcard], name)
			} else if a.IsUnspecified() {
				blocked[wildcard] = name
			}
		}
	}
	return reachable, blocked
}

// readHosts returns the first address of each name. IPv4 comes first, because every endpoint has it.
func readHosts(file string) map[string]netip.Addr {
	hosts := map[string]netip.Addr{}
	for line := range strings.Lines(file) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		a, err := netip.ParseAddr(words[0])
		if a = a.Unmap(); err != nil || a.Zone() != "" {
			continue
		}
		for _, word := range words[1:] {
			if name, err := policy.ParseDomain(word); err == nil && name[0] != '*' && (!hosts[name].IsValid() || hosts[name].Is6() && a.Is4()) {
				hosts[name] = a
			}
		}
	}
	return hosts
}
