package trace

import (
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// hop is one step of a packet: an eBPF program, a firewall rule, a route, or a lookup.
type hop = api.TraceStation

// evaluation is the state of a packet inside one eBPF program.
type evaluation struct {
	steps   []string         // verdicts so far
	inspect string           // a command that shows the last rule
	point   policy.Direction // of the last rule
	reason  endpoint.Reason  // the check that follows the SYN, if any
}

// add appends a hop, or counts one more packet if the list has it already.
func (w *way) add(s hop) {
	for i, old := range w.hops {
		old.Packets = s.Packets
		if old == s {
			w.hops[i].Packets++
			return
		}
	}
	s.Packets = 1
	w.hops = append(w.hops, s)
}

// program adds a hop when the program has finished the packet.
func (w *way) program(ev datapath.TraceEvent) {
	p := w.packets[ev.Began]
	if p == nil {
		p = &evaluation{}
		w.packets[ev.Began] = p
	}
	said, l := ev.Reason.String(), w.leg(ev.Reply)
	l.reach(arrived)
	w.byOrigin = w.byOrigin || ev.ByOrigin
	w.relayed = w.relayed || ev.Reason == policy.ToRelay
	isRedirected := ev.Reason == policy.Redirected || ev.Reason == policy.RedirectedP
	if isRedirected || (ev.Reason == policy.ToEndpoint && strings.HasPrefix(ev.Hook, "to_")) {
		l.reach(delivered)
	}
	if ev.Point != 0 {
		said = ev.Point.String() + " of " + w.inFamily(ev.Endpoint).String() + ": " + said
	}
	switch {
	case ev.Reason >= policy.Redirected:
		s := hop{
			Answer:  ev.Reply,
			Outcome: api.Passes,
			Kind:    api.HopEBPF,
			Program: ev.Hook,
			Reason:  p.reason,
			Object:  "eBPF " + ev.Hook,
			Why:     strings.Join(append(p.steps, said), ", "),
			Inspect: p.inspect,
		}
		if ev.Reason == policy.Dropped {
			w.egressDenied = w.egressDenied || !ev.Reply && p.point == policy.Egress
			s.Outcome = api.Dropped
			s.Reason = ""
			s.Why = ev.Outcome.String()
			if len(p.steps) > 0 {
				s.Why = p.steps[len(p.steps)-1]
			}
		}
		if s.Inspect == "" {
			s.Inspect = "mknetd bpf dump counts | grep " + ev.Endpoint.String()
		}
		delete(w.packets, ev.Began)
		w.add(s)
	case ev.Reason != policy.Entered && ev.Reason != policy.ConntrackMiss:
		if tier, is := ev.Reason.Tier(); is {
			p.inspect, p.point = "mknetd policy get", ev.Point
			documents := w.view.Documents(ev.Endpoint, tier)
			own := slices.Contains(documents, policy.OwnKey)
			if rule, ok := w.view.Rule(ev.Endpoint, ev.Point, tier, ev.Rule); ok {
				if ev.Point == policy.Egress {
					said += " by " + w.nameOf(rule, w.name, w.To)
				} else {
					said += " by " + rule.Policy.String() + " " + rule.Path
				}
				if rule.TLS && !w.byOrigin {
					said += w.describeSNICheck()
					p.reason = api.ChecksSNI
					w.checksName = tier == policy.TierGroups
				}
				if rule.HTTP && w.relayed {
					said += "; the Host of each request will be checked"
					p.reason = api.ChecksHost
					w.checksName = true
				}
				p.inspect += " " + rule.Policy.String()
				own = rule.Policy == policy.OwnKey
			} else {
				said += " (no rule matches" + within(documents) + ")"
			}
			if slices.Contains(documents, kubepod.ListKey) && ev.Point == policy.Egress {
				p.inspect = "kubectl describe pod, for its allow list and Events"
			} else if own {
				p.inspect = "mknetd policy show " + ev.Endpoint.String()
			}
		}
		p.steps = append(p.steps, said)
	}
}

// inFamily returns the endpoint's address in the flow's family. The programs report its IPv4 address.
func (w *way) inFamily(key netip.Addr) netip.Addr {
	if w.From.Is6() {
		if found := endpoint.Find(w.view.Endpoints(), key.String()); len(found) == 1 && found[0].DualStack() {
			return found[0].IPv6.Address
		}
	}
	return key
}

// sortKey orders the hops as the packet and its answer pass them.
func sortKey(h hop) int {
	n := 2
	switch {
	case h.Kind == api.HopEBPF && strings.HasPrefix(h.Program, "from_"):
		n = 1
	case h.Kind == api.HopEBPF && strings.HasPrefix(h.Program, "to_"), inPolicyTable(h):
		n = 3 // a rule of the table only repeats a program's verdict
	}
	if h.Outcome == api.Dropped { // a packet passes nothing after that
		n += 4
	}
	if h.Answer {
		n += 8
	}
	return n
}

// within returns " in A, B", or nothing without documents.
func within(documents []policy.Key) (text string) {
	separator := " in "
	for _, key := range documents {
		text, separator = text+separator+key.String(), ", "
	}
	return text
}
