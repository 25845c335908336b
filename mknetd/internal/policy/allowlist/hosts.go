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
func WithHosts(spec policy.SecurityGroupSpec, file string) (_ policy.SecurityGroupSpec, warnings []string) {
	hosts := readHosts(file)
	for _, rule := range spec.Egress {
		for _, peer := range rule.To {
			if peer.Address.IsValid() { // the user's own choice counts more
				maps.DeleteFunc(hosts, func(name string, _ netip.Addr) bool { return policy.MatchDomain(peer.Domain, name) })
			}
		}
	}
	// Lists that block sites have many names at 0.0.0.0.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(hosts)), func(name string) bool { return !hosts[name].IsGlobalUnicast() })
	var more []policy.GroupEgress
	spec.Egress = slices.Clone(spec.Egress)
	for i, rule := range spec.Egress {
		spec.Egress[i].To = slices.Clone(rule.To)
		for j, peer := range rule.To {
			switch a, listed := hosts[peer.Domain]; {
			case a.IsGlobalUnicast(): // root has chosen this address, and not the name's owner
				spec.Egress[i].To[j] = policy.Peer{Domain: peer.Domain, Address: a, Private: true}
			case listed && peer.Domain != "localhost":
				warnings = append(warnings, fmt.Sprintf("/etc/hosts gives %s the address %s, which a name never opens. For a server of this host, allow localhost:PORT", peer.Domain, a))
			case strings.HasPrefix(peer.Domain, "*"):
				for _, name := range names {
					if a := hosts[name]; policy.MatchDomain(peer.Domain, name) && (peer.Private || !a.IsPrivate()) {
						more = append(more, policy.GroupEgress{To: []policy.Peer{{Domain: name, Address: a, Private: peer.Private}}, Protocol: rule.Protocol, Ports: rule.Ports})
					}
				}
			}
		}
	}
	if len(more) > maxHosts {
		return spec, append(warnings, "wildcards match too many names of /etc/hosts, so DNS resolves these. Allow a name itself to get its address from that file")
	}
	return spec.Allowing(more...), slices.Compact(warnings)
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
