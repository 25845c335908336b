package allowlist

import (
	"fmt"
	"slices"

	"mknet/spec/policy"
)

// Need is one port of one name or address, which a job has used or missed.
type Need struct {
	Peer     policy.Peer
	Protocol policy.Protocol
	Port     uint16 // 0 if the protocol has none
}

// Lookup returns the need to resolve a name. It opens nothing, because the resolver gets all of port 53.
func Lookup(name string) Need { return Need{policy.Peer{Domain: name}, policy.UDP, 53} }

// IsLookup reports whether each rule with the name meets the need.
func (n Need) IsLookup() bool { return n.Peer.Domain != "" && n == Lookup(n.Peer.Domain) }

// Localhost returns the need for a port of the host.
func Localhost(port uint16) Need { return Need{policy.Peer{Domain: "localhost"}, policy.TCP, port} }

// IsLocalhost reports whether the need is one of Localhost.
func (n Need) IsLocalhost() bool { return n == Localhost(n.Port) }

// Entry returns the entry for the need. It is empty if a list cannot say that.
func (n Need) Entry() string {
	if n.IsLocalhost() {
		return fmt.Sprint("localhost:", n.Port)
	}
	return Entry(n.Peer, n.Protocol, n.Port)
}

// WithCheck returns a need for TCP with the check that its entry would get.
func (n Need) WithCheck() Need {
	for _, check := range checksFor(n.Peer, policy.PortRange{From: n.Port, To: n.Port}) {
		n.Protocol = check.protocol
	}
	return n
}

// Rule returns the rule for the need.
func (n Need) Rule() policy.GroupEgress {
	return service{protocol: n.Protocol, ports: policy.PortRange{From: n.Port, To: n.Port}}.rule(n.Peer)
}

// RiskOfLocalhost is the Risk of localhost:PORT.
const RiskOfLocalhost = "opens a server of this host"

// Risk says why only a person may allow the need. It is empty for a site of the internet.
func (n Need) Risk() string {
	switch {
	case n.IsLocalhost():
		return RiskOfLocalhost
	case n.Peer.Private:
		return "opens an address of your own network"
	case n.Peer.Domain == "":
		return "opens all servers at this address, now and later"
	}
	return ""
}

// MetBy reports whether one of the rules allows the need.
func (n Need) MetBy(rules []policy.GroupEgress) bool {
	patterns := policy.Patterns(n.Peer.Domain)
	hasPeer := func(p policy.Peer) bool {
		if n.Peer.Domain == "" {
			return p.CIDR.Contains(n.Peer.CIDR.Addr())
		}
		sameAddress := !n.Peer.Address.IsValid() || p.Address == n.Peer.Address
		return slices.Contains(patterns, p.Domain) && (p.Private || !n.Peer.Private) && sameAddress
	}
	return slices.ContainsFunc(rules, func(r policy.GroupEgress) bool {
		everyAddress := len(r.To) == 0 && n.Peer.Domain == ""
		return (n.IsLookup() || n.hasService(r)) && (everyAddress || slices.ContainsFunc(r.To, hasPeer))
	})
}

func (n Need) hasService(r policy.GroupEgress) bool {
	wider := r.Protocol == policy.AnyProtocol || (r.Protocol == policy.TCP && n.Protocol.IsChecked())
	hasPort := func(p policy.PortRange) bool { return p.From <= n.Port && n.Port <= p.To }
	return (wider || r.Protocol == n.Protocol) && (len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, hasPort))
}

// IsEveryName reports whether an entry is one for EveryName.
func IsEveryName(entry string) bool { return entry == "*:80/private" || entry == "*:443/private" }

// EveryName returns the rules with which the records of a sandbox that learns have the site of each connection.
func EveryName() (rules []policy.GroupEgress) {
	for _, check := range checks {
		rules = append(rules, check.rule(policy.Peer{Domain: "*", Private: true}))
	}
	return rules
}
