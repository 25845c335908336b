package policy

// This file has the verdicts of release 0.1's `policy explain`, from today's Rules. They
// know no Kubernetes policies: new programs ask POST /v1/trace.

import (
	"net/netip"
	"slices"
)

// Frame is the kind of an Ethernet frame.
type Frame uint8

// The values of Frame.
const (
	IPv4 Frame = iota
	ARP
	OtherFrame
)

// Packet is the first packet of a flow.
type Packet struct {
	Frame           Frame
	Source          netip.Addr
	Destination     netip.Addr
	Protocol        uint8
	SourcePort      uint16
	DestinationPort uint16
	FromNode        bool
	Unreadable      bool
}

// Layer names a tier, or the check of the frame before the tiers.
type Layer string

// The values of Layer.
const (
	LayerFrame  Layer = "frame"
	LayerACL    Layer = "NetworkACL"
	LayerGroups Layer = "SecurityGroup"
)

// Step is the verdict of one Layer. Its Rule is empty if a default decided.
type Step struct {
	Layer    Layer  `json:"layer"`
	Reason   Reason `json:"reason"`
	Policy   string `json:"policy,omitempty"`
	Rule     string `json:"rule,omitempty"`
	Priority uint16 `json:"priority,omitempty"`
	Why      string `json:"why"`
}

// Decision is the verdict at the sender or the receiver. Its last step decided.
type Decision struct {
	Direction Direction  `json:"direction"`
	Endpoint  netip.Addr `json:"endpoint"`
	Allowed   bool       `json:"allowed"`
	Enforced  bool       `json:"enforced"`
	Remember  bool       `json:"remember"`
	Steps     []Step     `json:"steps"`
}

// Verdict has the sender's Decision, then the receiver's, if they are endpoints.
type Verdict struct {
	Allowed bool       `json:"allowed"`
	Points  []Decision `json:"points"`
}

// World has the endpoints of a node with their policies.
type World struct {
	NodeProbes bool // packets of the node pass all ingress rules

	endpoints map[netip.Addr]Policies
}

// NewWorld finds the policies of each endpoint.
func NewWorld(set *Set, pools Pools, endpoints ...Endpoint) *World {
	w := &World{endpoints: map[netip.Addr]Policies{}}
	for _, e := range endpoints {
		w.endpoints[e.Address] = set.For(e, pools)
	}
	return w
}

// AddOwn gives an endpoint its own policy.
func (w *World) AddOwn(address netip.Addr, own *SecurityGroup) {
	policies := w.endpoints[address]
	policies.Groups = append(slices.Clip(policies.Groups), own)
	w.endpoints[address] = policies
}

// Explain judges a packet at both ends.
func (w *World) Explain(p Packet) Verdict {
	v := Verdict{Allowed: true}
	for i, self := range []netip.Addr{p.Source, p.Destination} {
		if _, known := w.endpoints[self]; known && v.Allowed {
			d := w.Judge(Directions[i], self, p)
			v.Allowed, v.Points = d.Allowed, append(v.Points, d)
		}
	}
	return v
}

// Judge judges a packet that leaves or enters the endpoint self.
func (w *World) Judge(d Direction, self netip.Addr, p Packet) Decision {
	policies, known := w.endpoints[self]
	tiers := slices.DeleteFunc(policies.Rules(), func(r Rules) bool { return r.Direction != d })
	out := Decision{Direction: d, Endpoint: self, Enforced: len(tiers) > 0}
	out.Remember = p.Frame == IPv4 && !p.Unreadable && (policies.ACL != nil || len(policies.Groups) > 0)
	end := func(allowed bool, r Reason) Decision {
		out.Allowed, out.Steps = allowed, append(out.Steps, Step{Layer: LayerFrame, Reason: r, Why: r.String()})
		return out
	}
	switch {
	case !known:
		return end(true, NoEndpoint)
	case !out.Enforced, p.Frame == ARP:
		return end(true, NotEnforced)
	case p.Frame == OtherFrame:
		return end(false, FrameDrop)
	case p.Unreadable:
		return end(false, ParseDrop)
	}
	for _, rules := range tiers {
		step, allowed := w.step(rules, p)
		if out.Allowed, out.Steps = allowed, append(out.Steps, step); !allowed {
			break
		}
	}
	if !out.Allowed && d == Ingress && p.FromNode && w.NodeProbes {
		return end(true, ProbeAllowed)
	}
	return out
}

func (w *World) step(rules Rules, p Packet) (s Step, allowed bool) {
	peer := p.Source
	if rules.Direction == Egress {
		peer = p.Destination
	}
	if !Protocol(p.Protocol).HasPorts() {
		p.DestinationPort = 0
	}
	s = Step{Layer: LayerACL, Reason: ACLPass, Policy: rules.Policy.Name, Why: "no rule matches"}
	if rules.Tier == TierGroups {
		s.Layer, s.Reason = LayerGroups, GroupPass
	}
	action := rules.Default
	if over := rules.Over(); len(over) > 0 {
		action, s.Why = Deny, over[0]
	} else if i := rules.Match(peer, p.Protocol, p.DestinationPort, w.endpoints[peer].GroupNames()); i >= 0 {
		r := rules.List[i]
		action, s.Policy, s.Rule, s.Priority, s.Why = r.Action, r.Policy.Name, r.Path, r.Priority, "the rule matches"
	} else if slices.ContainsFunc(rules.List, func(r Rule) bool { return len(r.Domains) > 0 }) {
		s.Why += ", unless one with a domain does: ask mknetd trace"
	}
	if action == Deny {
		s.Reason++ // each tier's drop follows its pass
	}
	return s, action != Deny
}

// Match returns the index of the first rule that matches, or -1. groups are the peer's.
func (rs Rules) Match(peer netip.Addr, proto uint8, port uint16, groups []string) int {
	key := PortKey(proto, port)
	return slices.IndexFunc(rs.List, func(r Rule) bool {
		isPeer := slices.ContainsFunc(r.CIDRs, func(p netip.Prefix) bool { return p.Contains(peer) }) ||
			slices.ContainsFunc(r.Groups, func(g string) bool { return slices.Contains(groups, g) })
		return isPeer && slices.ContainsFunc(r.portSpans(), func(s span) bool { return s.first <= key && key <= s.last })
	})
}

// GroupNames returns the names of the SecurityGroups.
func (p Policies) GroupNames() []string {
	names := make([]string, len(p.Groups))
	for i, g := range p.Groups {
		names[i] = g.Metadata.Name
	}
	return names
}
