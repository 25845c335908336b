// Package suggest makes the smallest policy that allows a set of flows. It allows no other
// name, address or port, so it never guesses a wildcard.
package suggest

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"mknet/spec/api"
	"mknet/spec/policy"
)

// Policy collects flows. Its zero value allows nothing.
type Policy struct {
	ports   map[target]map[uint16]bool
	lookups map[string]bool
	sharers map[string]string // from a name to another one that has had its address in a flow
}

// lookupRule lets names resolve. It opens nothing, because the resolver gets all of port 53.
const lookupRule = "  protocol: udp\n  ports: [{port: 53}] # only to look these names up\n"

// target is a peer with a direction and a protocol.
type target struct {
	direction, protocol string
	peer                policy.Peer
}

// Allow adds a flow. It returns false if no rule can express it, as for a query with an odd name.
func (p *Policy) Allow(f api.Flow) bool {
	if p.ports == nil {
		p.ports, p.lookups, p.sharers = map[target]map[uint16]bool{}, map[string]bool{}, map[string]string{}
	}
	if f.Protocol == api.FlowDNS && isPlain(f.Name) {
		p.lookups[f.Name] = true
		return true
	}
	if f.Protocol == api.FlowTLS {
		f.Protocol, f.TLS = policy.TCP.String(), true
	}
	protocol, ok := policy.ParseProtocol(f.Protocol)
	if !ok || !f.Peer.IsValid() || protocol.HasPorts() && f.Port == 0 {
		return false
	}
	t := target{f.Direction, protocol.String(), policy.Peer{CIDR: netip.PrefixFrom(f.Peer, f.Peer.BitLen())}}
	if isPlain(f.Name) && f.Direction == policy.Egress.String() {
		t.peer = policy.Peer{Domain: f.Name, Private: f.Private}
		if f.TLS {
			t.protocol = policy.TLS.String()
		}
		if f.HandedOver {
			t.peer.Address = f.Peer
		}
	} else if f.TLS && f.Note != api.FlowAudited { // a rule for the address would end the check
		return false
	}
	if p.ports[t] == nil {
		p.ports[t] = map[uint16]bool{}
	}
	if protocol.HasPorts() {
		p.ports[t][f.Port] = true
	}
	// The other names of the address only resolve. That suffices while they share it.
	for _, name := range f.OtherNames {
		if isPlain(name) && t.peer.Domain != "" {
			if p.lookups[name] = true; !f.TLS { // a hello leaves no doubt
				p.sharers[name] = f.Name
			}
		}
	}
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

// YAML returns the policy for `mknetd policy set`. Peers with the same ports share a rule.
func (p *Policy) YAML() string {
	type rule struct{ direction, text string }
	rules := map[rule][]policy.Peer{}
	lookups := maps.Clone(p.lookups)
	for t, ports := range p.ports {
		delete(lookups, t.peer.Domain)
		for _, line := range portLines(ports) {
			r := rule{t.direction, "  protocol: " + t.protocol + "\n" + line}
			rules[r] = append(rules[r], t.peer)
		}
	}
	for name := range lookups {
		r := rule{policy.Egress.String(), lookupRule}
		rules[r] = append(rules[r], policy.Peer{Domain: name})
	}
	var b strings.Builder
	b.WriteString("egressDefault: reject\n")
	direction := ""
	for _, r := range slices.SortedFunc(maps.Keys(rules), func(a, b rule) int { return cmp.Compare(a.direction+a.text, b.direction+b.text) }) {
		if direction != r.direction {
			direction = r.direction
			b.WriteString(direction + ":\n")
		}
		key := "to"
		if direction == policy.Ingress.String() {
			key = "from"
		}
		for peers := range slices.Chunk(peerLines(rules[r]), policy.MaxItems) {
			fmt.Fprintf(&b, "- %s:\n%s%s", key, strings.Join(peers, ""), r.text)
		}
	}
	return b.String()
}

// portLines joins neighbouring ports to ranges. It returns a line for each rule that they need.
func portLines(set map[uint16]bool) (lines []string) {
	if len(set) == 0 {
		return []string{""}
	}
	var items []string
	for ports := slices.Sorted(maps.Keys(set)); len(ports) > 0; {
		n := 1
		for n < len(ports) && ports[n] == ports[n-1]+1 {
			n++
		}
		if n == 1 {
			items = append(items, fmt.Sprintf("{port: %d}", ports[0]))
		} else {
			items = append(items, fmt.Sprintf("{portRange: {from: %d, to: %d}}", ports[0], ports[n-1]))
		}
		ports = ports[n:]
	}
	for some := range slices.Chunk(items, policy.MaxItems) {
		lines = append(lines, "  ports: ["+strings.Join(some, ", ")+"]\n")
	}
	return lines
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
	for _, prefix := range merge(addresses) {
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

// merge returns the fewest prefixes that have exactly these addresses.
func merge(addresses []netip.Prefix) (out []netip.Prefix) {
	for _, p := range slices.SortedFunc(slices.Values(addresses), netip.Prefix.Compare) {
		for len(out) > 0 {
			last, both := out[len(out)-1], netip.PrefixFrom(p.Addr(), p.Bits()-1).Masked()
			if last.Bits() != p.Bits() || last.Addr() != both.Addr() {
				break
			}
			out, p = out[:len(out)-1], both
		}
		out = append(out, p)
	}
	return out
}
