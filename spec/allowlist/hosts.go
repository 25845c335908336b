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
	rules []policy.GroupEgress, hosts *Hosts, others []policy.GroupEgress,
) (_ []policy.GroupEgress, warnings []string) {
	if hosts == nil || !HasNames(rules) || len(hosts.index().addresses) == 0 {
		return rules, nil
	}
	file := hosts.index()
	isChosen := chosenBy(slices.Concat(rules, others))
	var more []policy.GroupEgress
	taken := map[string]bool{}
	rules = slices.Clone(rules)
	for i, rule := range rules {
		rules[i].To = slices.Clone(rule.To)
		for j, peer := range rule.To {
			switch a, listed := file.addresses[peer.Domain]; {
			case listed && isChosen(peer.Domain):
			case a.IsGlobalUnicast(): // root has chosen this address, and not the name's owner
				rules[i].To[j] = policy.Peer{Domain: peer.Domain, Address: a, Private: true}
			case listed && peer.Domain != "localhost":
				warnings = append(warnings, fmt.Sprintf("/etc/hosts gives %s the address %s, which a name never opens, so DNS resolves it. For a server of this host, allow localhost:PORT", peer.Domain, a))
			case strings.HasPrefix(peer.Domain, "*"):
				if name := file.blocked[peer.Domain]; name != "" && !isChosen(name) && peer.Domain != "*" {
					warnings = append(warnings, fmt.Sprintf("%s also opens %s, although /etc/hosts blocks it", peer.Domain, name))
				}
				for _, name := range file.reachable[peer.Domain] {
					if len(taken) > maxHosts {
						break
					}
					if a := file.addresses[name]; (peer.Private || !a.IsPrivate()) && !isChosen(name) {
						taken[name] = true
						more = append(more, policy.GroupEgress{To: []policy.Peer{{Domain: name, Address: a, Private: peer.Private}}, Protocol: rule.Protocol, Ports: rule.Ports})
					}
				}
			}
		}
	}
	if len(taken) > maxHosts {
		return rules, append(fewWarnings(warnings), "wildcards match too many names of /etc/hosts, so DNS resolves these. Allow a name itself to get its address from that file")
	}
	return policy.SecurityGroupSpec{Egress: rules}.Allowing(more...).Egress, fewWarnings(warnings)
}

// WithLookups makes the other names of a hosts file resolve too, for a policy that only audits.
func WithLookups(spec policy.SecurityGroupSpec, hosts *Hosts) policy.SecurityGroupSpec {
	if hosts == nil {
		return spec
	}
	file := hosts.index()
	isChosen := chosenBy(spec.Egress)
	var lookups []policy.GroupEgress
	for _, name := range file.reachable["*"] {
		if len(lookups) == maxHosts {
			break
		}
		if !isChosen(name) {
			need := Lookup(name)
			need.Peer = policy.Peer{Domain: name, Address: file.addresses[name], Private: true}
			lookups = append(lookups, need.Rule())
		}
	}
	return spec.Allowing(lookups...)
}

// InHosts returns the same denials for the addresses that a hosts file gives to denied names, because a program
// that reads the file needs no lookup. If another site has such an address too, it only warns.
func (d Denials) InHosts(hosts *Hosts) (_ Denials, warnings []string) {
	if hosts == nil || !HasNames(d.Rules()) {
		return nil, nil
	}
	file := hosts.index()
	denied := map[string][]netip.Addr{}
	ofOthers := map[netip.Addr]bool{}
	for _, name := range file.reachable["*"] {
		isDenied := func(g Grant) bool { return g.Peer.Domain != "" && g.includesPeer(DenialOf(name)) }
		if slices.ContainsFunc(d, isDenied) {
			denied[name] = []netip.Addr{file.addresses[name]}
		} else if strings.Contains(name, ".") { // else it is a short name for the same site
			ofOthers[file.addresses[name]] = true
		}
	}
	for i, name := range slices.Sorted(maps.Keys(denied)) {
		if a := file.addresses[name]; ofOthers[a] || i >= maxHosts {
			delete(denied, name)
			warnings = append(warnings, fmt.Sprintf("a hosts file gives %s the address %s, which stays open until you deny it", name, a))
		}
	}
	return d.At(denied), fewWarnings(warnings)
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

// HasNames reports whether a rule has a domain.
func HasNames(rules []policy.GroupEgress) bool {
	return slices.ContainsFunc(rules, func(r policy.GroupEgress) bool {
		return slices.ContainsFunc(r.To, func(p policy.Peer) bool { return p.Domain != "" })
	})
}

// chosenBy returns a test for the names to which the rules give an address. That choice counts more than a hosts file.
func chosenBy(rules []policy.GroupEgress) func(name string) bool {
	chosen := map[string]bool{}
	for _, g := range Grants(rules...) {
		if g.Peer.Address.IsValid() {
			chosen[g.Peer.Domain] = true
		}
	}
	return func(name string) bool {
		return slices.ContainsFunc(policy.Patterns(name), func(pattern string) bool { return chosen[pattern] })
	}
}
