// Package suggest makes the smallest policy that allows a set of flows. It allows no other
// name, address or port, so it never guesses a wildcard.
package suggest

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"mknet/internal/linux/ipnet"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Policy collects flows. Its zero value allows nothing.
type Policy struct {
	kept    policy.SecurityGroupSpec
	ports   map[target]map[uint16]bool // 0 for a protocol without ports
	lookups map[string]bool
	sharers map[string]string // from a name to another one that has had its address in a flow

	withholds bool // see Options.Learns
	private   bool // see Options.Private
}

// lookupRule lets names resolve. It opens nothing, because the resolver gets all of port 53.
const lookupRule = "  protocol: udp\n  ports: [{port: 53}] # only to look these names up\n"

// target is a peer with a direction and a protocol.
type target struct {
	direction string
	protocol  policy.Protocol
	peer      policy.Peer
}

// Allow adds a flow. It returns false if no rule can express it, as for a query with an odd name.
func (p *Policy) Allow(f api.Flow) bool {
	if p.lookups == nil {
		p.lookups = map[string]bool{}
		p.sharers = map[string]string{}
	}
	if f.Protocol == api.FlowDNS && isPlain(f.Name) {
		p.lookups[f.Name] = true
		return true
	}
	if f.Protocol == api.FlowTLS {
		f.Protocol, f.TLS = policy.TCP.String(), true
	}
	if f.Protocol == api.FlowHTTP {
		f.Protocol = policy.TCP.String()
		f.HTTP = true
	}
	protocol, ok := policy.ParseProtocol(f.Protocol)
	if !ok || !f.Peer.IsValid() {
		return false
	}
	t := target{f.Direction, protocol, policy.Peer{CIDR: netip.PrefixFrom(f.Peer, f.Peer.BitLen())}}
	if isPlain(f.Name) && f.Direction == policy.Egress.String() {
		t.peer = policy.Peer{Domain: f.Name, Private: f.Private}
		if f.TLS {
			t.protocol = policy.TLS
		} else if f.HTTP {
			t.protocol = policy.HTTP
		}
		if f.HandedOver {
			t.peer.Address = f.Peer
		}
	} else if (f.TLS || f.HTTP) && f.Note != api.FlowAudited { // a rule for the address would end the check
		return false
	}
	if !p.add(t, f.Port) {
		return false
	}
	// The other names of the address only resolve. That suffices while they share it.
	for _, name := range f.OtherNames {
		if isPlain(name) && t.peer.Domain != "" {
			if p.lookups[name] = true; !f.TLS && !f.HTTP { // a check leaves no doubt
				p.sharers[name] = f.Name
			}
		}
	}
	return true
}

// add returns false if the rule would allow all protocols or all ports.
func (p *Policy) add(t target, port uint16) bool {
	if t.protocol == policy.AnyProtocol || (t.protocol.HasPorts() && port == 0) {
		return false
	}
	if !t.protocol.HasPorts() {
		port = 0
	}
	if p.ports == nil {
		p.ports = map[target]map[uint16]bool{}
	}
	ports := p.ports[t]
	if ports == nil {
		ports = map[uint16]bool{}
		p.ports[t] = ports
	}
	ports[port] = true
	return true
}

// doubts describes the names that have no flow of their own, although the endpoint may have meant them.
func (p *Policy) doubts() (lines []string) {
	sharers := maps.Clone(p.sharers)
	for t := range p.ports {
		delete(sharers, t.peer.Domain)
	}
	for _, name := range slices.Sorted(maps.Keys(sharers)) {
		lines = append(lines, fmt.Sprintf("%s shared an address with %s; if the job connects to both, give it the same ports", name, sharers[name]))
	}
	return lines
}

// isPlain returns true if a rule can have the name. The guest chooses the names, so one that
// looks like a wildcard does not count.
func isPlain(name string) bool {
	parsed, err := policy.ParseDomain(name)
	return err == nil && parsed == name && name[0] != '*'
}

// onlyLookedUp returns the names that have no flow.
func (p *Policy) onlyLookedUp() map[string]bool {
	names := maps.Clone(p.lookups)
	for t := range p.ports {
		delete(names, t.peer.Domain)
	}
	return names
}

// YAML returns the policy for `mknetd policy set`. Peers with the same ports share a rule.
func (p *Policy) YAML() string {
	return "egressDefault: reject\n" +
		p.section(policy.Egress.String(), "to") +
		p.section(policy.Ingress.String(), "from")
}

// section returns the rules of one direction. key is that of their peers.
func (p *Policy) section(direction, key string) string {
	var b strings.Builder
	for _, rule := range p.keptRules(direction) {
		b.WriteString(keptYAML(key, rule))
	}
	rules := p.newRules(direction)
	var withheld strings.Builder
	for _, text := range slices.Sorted(maps.Keys(rules)) {
		byRisk := p.byRisk(direction, rules[text])
		for _, risk := range slices.Sorted(maps.Keys(byRisk)) {
			for peers := range slices.Chunk(peerLines(byRisk[risk]), policy.MaxItems) {
				rule := fmt.Sprintf("- %s:\n%s%s", key, strings.Join(peers, ""), text)
				if risk == "" {
					b.WriteString(rule)
				} else {
					fmt.Fprintf(&withheld, "# left out, because each peer %s:\n#%s\n", risk,
						strings.ReplaceAll(strings.TrimSuffix(rule, "\n"), "\n", "\n#"))
				}
			}
		}
	}
	if b.Len() == 0 && withheld.Len() > 0 { // the key alone would be refused
		return "#" + direction + ":\n" + withheld.String()
	}
	if b.Len() == 0 {
		return ""
	}
	return direction + ":\n" + b.String() + withheld.String()
}

// byRisk sorts peers by the reason for which only a person may allow them.
func (p *Policy) byRisk(direction string, peers []policy.Peer) map[string][]policy.Peer {
	if !p.withholds || direction != policy.Egress.String() {
		return map[string][]policy.Peer{"": peers}
	}
	all := map[string][]policy.Peer{}
	for _, peer := range peers {
		risk := allowlist.Need{Peer: peer}.Risk()
		if p.private && peer.Private {
			risk = ""
		}
		all[risk] = append(all[risk], peer)
	}
	return all
}

// newRules returns the peers that the kept rules lack, by the text of their protocol and ports.
func (p *Policy) newRules(direction string) map[string][]policy.Peer {
	kept := p.keptRules(direction)
	rules := map[string][]policy.Peer{}
	for t, all := range p.ports {
		if t.direction != direction {
			continue
		}
		ports := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(port uint16) bool {
			return allowlist.Need{Peer: t.peer, Protocol: t.protocol, Port: port}.MetBy(kept)
		})
		for _, line := range portLines(ports) {
			text := "  protocol: " + t.protocol.String() + "\n" + line
			rules[text] = append(rules[text], t.peer)
		}
	}
	for name := range p.onlyLookedUp() {
		if direction == policy.Egress.String() && !allowlist.Lookup(name).MetBy(kept) {
			rules[lookupRule] = append(rules[lookupRule], policy.Peer{Domain: name})
		}
	}
	return rules
}

// portLines joins sorted ports to ranges. It returns a line for each rule that they need.
func portLines(ports []uint16) (lines []string) {
	if slices.Equal(ports, []uint16{0}) {
		return []string{""}
	}
	var ranges []policy.PortRange
	for len(ports) > 0 {
		n := 1
		for n < len(ports) && ports[n] == ports[n-1]+1 {
			n++
		}
		ranges = append(ranges, policy.PortRange{From: ports[0], To: ports[n-1]})
		ports = ports[n:]
	}
	for some := range slices.Chunk(ranges, policy.MaxItems) {
		lines = append(lines, portLine(some))
	}
	return lines
}

func portLine(ranges []policy.PortRange) string {
	var items []string
	for _, r := range ranges {
		if r.From == r.To {
			items = append(items, fmt.Sprintf("{port: %d}", r.From))
		} else {
			items = append(items, fmt.Sprintf("{portRange: {from: %d, to: %d}}", r.From, r.To))
		}
	}
	return "  ports: [" + strings.Join(items, ", ") + "]\n"
}

func peerLines(peers []policy.Peer) (lines []string) {
	private := map[string]bool{} // by the start of the line
	var addresses []netip.Prefix
	for _, peer := range peers {
		start := fmt.Sprintf("  - {domain: %q", peer.Domain)
		if peer.Address.IsValid() {
			start += fmt.Sprintf(", address: %q", peer.Address)
		}
		if peer.Domain != "" {
			private[start] = private[start] || peer.Private
		} else {
			addresses = append(addresses, peer.CIDR)
		}
	}
	for _, start := range slices.Sorted(maps.Keys(private)) {
		if private[start] {
			lines = append(lines, start+", private: true}\n")
		} else {
			lines = append(lines, start+"}\n")
		}
	}
	for _, prefix := range ipnet.Merge(addresses) {
		lines = append(lines, fmt.Sprintf("  - {cidr: %s}\n", cidrText(prefix)))
	}
	return lines
}

// cidrText quotes IPv6, because YAML gives colons a meaning.
func cidrText(p netip.Prefix) string {
	if p.Addr().Is6() {
		return strconv.Quote(p.String())
	}
	return p.String()
}
