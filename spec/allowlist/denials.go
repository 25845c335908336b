package allowlist

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/spec/policy"
)

// DenialMark begins an entry that denies.
const DenialMark = "!"

// MayDeny reports whether a text, which may be faulty, has a word that begins like a denial.
var MayDeny = lazyre.New(`(^|[\s,"'\[])` + DenialMark + `\S`).MatchString

// Denials keep names and addresses closed, whatever allows them. Each has one range of ports, or every protocol.
type Denials []Grant

// denials returns the meaning of an entry with DenialMark. Without a port it stands for all ports.
func (e entry) denials() (all Denials) {
	for _, s := range e.services {
		g := Grant{policy.Peer{Domain: e.peer.Domain, CIDR: e.peer.CIDR}, s.protocol, []policy.PortRange{s.ports}}
		isHTTPS := s.protocol == policy.TLS && s.ports == policy.PortRange{From: httpsPort, To: httpsPort}
		if e.isHost() { // it has no other sites, so its port 443 is like any other
			isHTTPS = e.defaultPort
		}
		if isHTTPS || (e.defaultPort && s.protocol == policy.TCP && e.peer.CIDR.IsValid()) {
			g.Protocol = policy.AnyProtocol
		}
		g.Protocol = g.transport()
		if !g.Protocol.HasPorts() {
			g.Ports = allPorts
		}
		all = append(all, g)
	}
	return all
}

// DenialOf returns the denial of a name on all ports.
func DenialOf(pattern string) Grant {
	return Grant{policy.Peer{Domain: pattern}, policy.AnyProtocol, allPorts}
}

func (g Grant) denialWord() string {
	if g.Protocol == policy.AnyProtocol {
		return DenialMark + g.peerText()
	}
	// A denial has no checks, but a name with only port 443 would stand for all ports.
	return DenialMark + g.spell(g.Protocol == usualProtocol(g.Peer, g.Ports[0]))
}

// Entries returns the sorted entries without DenialMark, as the key deny of a policy has them.
func (d Denials) Entries() []string {
	words := Set{Denials: d}.Words()
	for i, word := range words {
		words[i] = strings.TrimPrefix(word, DenialMark)
	}
	return words
}

func (d Denials) without(gone Denials) Denials {
	words := map[string]bool{}
	for _, g := range gone {
		words[g.denialWord()] = true
	}
	return slices.DeleteFunc(slices.Clone(d), func(g Grant) bool { return words[g.denialWord()] })
}

// At returns the same denials for the addresses of the names that they match.
func (d Denials) At(addresses map[string][]netip.Addr) (all Denials) {
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		for _, denial := range d {
			if denial.Peer.Domain == "" || !denial.includesPeer(DenialOf(name)) {
				continue
			}
			for _, a := range addresses[name] {
				all = append(all, Grant{policy.Peer{CIDR: netip.PrefixFrom(a, a.BitLen())}, denial.Protocol, denial.Ports})
			}
		}
	}
	return all
}

// Around returns the same denials without one address. A range that has it falls into smaller ones.
func (d Denials) Around(address netip.Addr) (all Denials) {
	for _, denial := range d {
		if !denial.Peer.CIDR.Contains(address) {
			all = append(all, denial)
			continue
		}
		for bit := denial.Peer.CIDR.Bits(); bit < address.BitLen(); bit++ {
			other := address.AsSlice()
			other[bit/8] ^= 0x80 >> (bit % 8)
			first, _ := netip.AddrFromSlice(other) // it has the length of an address
			denial.Peer.CIDR = netip.PrefixFrom(first, bit+1).Masked()
			all = append(all, denial)
		}
	}
	return all
}

// Covering returns the denial that closes all of a grant, or "".
func (d Denials) Covering(g Grant) string {
	for _, denial := range d {
		if !denial.includesPeer(g) || denial.Peer.CIDR.IsValid() != g.Peer.CIDR.IsValid() {
			continue
		}
		hasPorts := denial.Protocol == g.transport() && len(subtractPorts(g.Ports, denial.Ports)) == 0
		if hasPorts || denial.Protocol == policy.AnyProtocol {
			return denial.denialWord()
		}
	}
	return ""
}

// OfAllAddresses returns the denial that closes the ports of a grant at all IPv4 addresses, or "".
func (d Denials) OfAllAddresses(g Grant) string {
	g.Peer = policy.Peer{CIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0)}
	return d.Covering(g)
}

// Has reports whether a need is denied. Only a denial of all ports denies a lookup.
func (d Denials) Has(n Need) bool {
	g := Grant{n.Peer, n.Protocol, []policy.PortRange{{From: n.Port, To: n.Port}}}
	if n.IsLookup() {
		g.Protocol = policy.AnyProtocol
	} else if !n.Protocol.HasPorts() {
		g.Ports = allPorts
	}
	return g.isNamed() && d.Covering(g) != ""
}

// HasHostPort reports whether a port of localhost is denied, under any of its names.
func (d Denials) HasHostPort(port uint16) bool {
	return slices.ContainsFunc(hostPeers, func(peer policy.Peer) bool { return d.Has(Need{peer, policy.TCP, port}) })
}

// NameHost reports whether a denial is for localhost.
func (d Denials) NameHost() bool {
	return slices.ContainsFunc(d, func(g Grant) bool { return slices.Contains(hostPeers, g.Peer) })
}

var hostPeers = []policy.Peer{
	{Domain: "localhost"},
	{CIDR: netip.MustParsePrefix("127.0.0.1/32")},
	{CIDR: netip.MustParsePrefix("::1/128")},
}

// Rules returns rules that match the denied packets and lookups. Those for localhost need none.
func (d Denials) Rules() (rules []policy.GroupEgress) {
	for _, g := range d {
		if !slices.Contains(hostPeers, g.Peer) {
			g.Peer.Private = g.Peer.Domain != ""
			rules = append(rules, g.rule())
		}
	}
	return Joined(rules)
}
