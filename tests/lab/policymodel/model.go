// Package policymodel applies policy documents to packets in a slow and simple way. Tests
// compare the compiler, the enforcer and the eBPF programs with it. If the results differ,
// the model is right.
package policymodel

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// World has addresses and their policies.
type World struct {
	// NodeProbes is the setting of the same name: packets from the node reach all
	// endpoints, whatever their rules say.
	NodeProbes bool

	rules  map[netip.Addr][]policy.Rules
	groups map[netip.Addr][]string
}

// New makes a World from documents. If two endpoints have the same address, the last one
// wins.
func New(set *policy.Set, pools policy.Pools, endpoints ...policy.Endpoint) *World {
	w := &World{rules: map[netip.Addr][]policy.Rules{}, groups: map[netip.Addr][]string{}}
	for _, e := range endpoints {
		p := set.For(e, pools)
		w.rules[e.Address], w.groups[e.Address] = p.Rules(), nil
		for _, g := range p.Groups {
			w.groups[e.Address] = append(w.groups[e.Address], g.Metadata.Name)
		}
		if e.Address6.IsValid() {
			w.rules[e.Address6], w.groups[e.Address6] = w.rules[e.Address], w.groups[e.Address]
		}
	}
	return w
}

// Add adds rules and groups to an address.
func (w *World) Add(a netip.Addr, rules []policy.Rules, groups []string) {
	w.rules[a] = slices.Concat(w.rules[a], rules)
	w.groups[a] = slices.Concat(w.groups[a], groups)
}

// Frame is the kind of a frame.
type Frame uint8

// The kinds.
const (
	IPv4  Frame = iota // or IPv6, as the addresses say
	ARP                // always passes
	Other              // another ethertype, or a VLAN tag
)

// Packet is the first packet of a flow.
type Packet struct {
	Frame               Frame
	Source, Destination netip.Addr
	Protocol            uint8  // 1 for ICMPv6 too
	SourcePort          uint16 // has no effect
	DestinationPort     uint16 // has an effect only if the protocol has ports
	FromNode            bool   // the node itself sends it
	Unreadable          bool   // the header is cut off, or the first fragment was not seen

	Names   []string // the sender has resolved these to Destination
	Private bool     // and Destination is a private address
}

// Verdict is the result at the sender or at the receiver.
type Verdict struct {
	Allowed bool
	Reason  policy.Reason
	Rule    string // the rule that decided, "spec.ingress[3]"; empty: a default
	Checked bool   // only a tls rule allows it: it must be a SYN, and a hello must follow
}

// Judge returns the verdict for a packet that leaves (Egress) or enters (Ingress) self.
func (w *World) Judge(d policy.Direction, self netip.Addr, p Packet) Verdict {
	enforced := slices.ContainsFunc(w.rules[self], func(r policy.Rules) bool { return r.Direction == d })
	switch {
	case p.Frame == Other && enforced:
		return Verdict{Reason: policy.FrameDrop}
	case p.Frame == IPv4 && p.Unreadable && enforced:
		return Verdict{Reason: policy.ParseDrop}
	case p.Frame != IPv4, p.Unreadable:
		return Verdict{Allowed: true, Reason: policy.NotEnforced}
	}
	v := w.tiers(d, self, p)
	if !v.Allowed && d == policy.Ingress && p.FromNode && w.NodeProbes {
		return Verdict{Allowed: true, Reason: policy.ProbeAllowed}
	}
	return v
}

// tiers evaluates one tier after the other, until one decides.
func (w *World) tiers(d policy.Direction, self netip.Addr, p Packet) Verdict {
	peer, port := p.Source, p.DestinationPort
	if d == policy.Egress {
		peer = p.Destination
	}
	if !policy.Protocol(p.Protocol).HasPorts() {
		port = 0
	}
	v := Verdict{Allowed: true, Reason: policy.NotEnforced}
	audited, checked := false, false
tiers:
	for tier := range policy.Tier(policy.Tiers) {
		for _, r := range w.rules[self] {
			if r.Tier != tier || r.Direction != d || len(r.List) == 0 && r.Default == policy.Pass {
				continue
			}
			action := r.Default
			v = Verdict{Allowed: true, Reason: policy.ACLPass + 2*policy.Reason(tier)}
			if len(r.Over()) > 0 {
				action = policy.Deny // over a limit: deny everything
			} else if i := decide(r, p, func(r policy.Rules) int { return Match(r, peer, p.Protocol, port, w.groups[peer]) }); i >= 0 {
				action, v.Rule = r.List[i].Action, r.List[i].Path
				checked = checked || r.List[i].TLS && r.Default == policy.Deny
			}
			switch {
			case action == policy.Deny && r.Audit:
				audited = true
			case action == policy.Deny:
				v.Allowed = false
				v.Reason++
				return v
			case action == policy.Allow:
				break tiers
			}
		}
	}
	if audited {
		return Verdict{Allowed: true, Reason: policy.Audited}
	}
	v.Checked = checked
	return v
}

// decide returns the rule that decides, or -1. A NetworkACL judges each name alone, and one
// allowed name is enough.
func decide(r policy.Rules, p Packet, match func(policy.Rules) int) (rule int) {
	if r.Tier != policy.TierACL || len(p.Names) < 2 {
		return match(resolved(r, p))
	}
	for _, name := range p.Names {
		p.Names = []string{name}
		if rule = match(resolved(r, p)); rule >= 0 && r.List[rule].Action != policy.Deny {
			break
		}
	}
	return rule
}

// resolved adds the packet's destination to each rule that lists one of its names.
func resolved(rules policy.Rules, p Packet) policy.Rules {
	if len(p.Names) == 0 {
		return rules
	}
	rules.List = slices.Clone(rules.List)
	for i, r := range rules.List {
		if slices.ContainsFunc(p.Names, func(name string) bool { return Lists(r, name, p.Private) }) {
			rules.List[i].Ranges = append(slices.Clip(r.Ranges), policy.AddressRange{First: p.Destination, Last: p.Destination})
		}
	}
	return rules
}

// Lists reports whether a rule has a domain for the name, with a public or a private address.
func Lists(r policy.Rule, name string, private bool) bool {
	return slices.ContainsFunc(r.Domains, func(d policy.Domain) bool {
		suffix, wildcard := strings.CutPrefix(d.Pattern, "*")
		return (d.Private || !private) && (name == d.Pattern || wildcard && strings.HasSuffix(name, suffix))
	})
}

// Passes reports whether both the sender's and the receiver's rules allow the packet.
func (w *World) Passes(p Packet) bool {
	return w.Judge(policy.Egress, p.Source, p).Allowed && w.Judge(policy.Ingress, p.Destination, p).Allowed
}

// Match returns the first rule that matches, or -1. port is 0 if the packet has none.
// groups are the groups of the peer. Rules add up, so a tls rule counts only if no other matches.
func Match(rules policy.Rules, peer netip.Addr, proto uint8, port uint16, groups []string) int {
	inPrefix := func(p netip.Prefix) bool { return p.Contains(peer) }
	inRange := func(r policy.AddressRange) bool { return r.Contains(peer) }
	matches := func(r policy.Rule) bool {
		return (r.Protocol == policy.AnyProtocol || r.Protocol == policy.Protocol(proto) || r.Protocol == policy.ICMPv6 && proto == 1 && peer.Is6()) &&
			(len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, func(p policy.PortRange) bool { return p.From <= port && port <= p.To })) &&
			(slices.ContainsFunc(r.CIDRs, inPrefix) || slices.ContainsFunc(r.CIDRs6, inPrefix) ||
				slices.ContainsFunc(r.Ranges, inRange) || slices.ContainsFunc(r.Ranges6, inRange) ||
				slices.ContainsFunc(r.Groups, func(g string) bool { return slices.Contains(groups, g) }))
	}
	if i := slices.IndexFunc(rules.List, func(r policy.Rule) bool { return !r.TLS && matches(r) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(rules.List, matches)
}
