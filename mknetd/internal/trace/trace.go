// Package trace sends a packet, or waits for one, and lists its way through this node
// and back: eBPF programs and firewall rules. It changes no packets and removes its own
// rules.
package trace

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/datapath"
	"mknet/mknetd/internal/netns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Flow describes a connection by its first packet.
type Flow struct {
	From, To netip.Addr // IPv4
	Protocol policy.Protocol
	Port     uint16 // destination port; 0: none, or any

	payload string // of a datagram that we send
}

type Config struct {
	Flow
	// Watch is how long to wait for a packet; 0: send one.
	Watch time.Duration
	// Sender is the endpoint with address From, and Namespace its namespace. Both are
	// nil if this node sends.
	Sender    *endpoint.Endpoint
	Namespace *netns.Namespace
	Programs  *datapath.Trace // nil: no eBPF program sees the flow
	// Rule returns the rule with the number that the programs report.
	Rule func(a netip.Addr, d policy.Direction, tier policy.Tier, place int) (policy.Rule, bool)
	// Documents returns the documents of a tier, if they are known.
	Documents func(a netip.Addr, tier policy.Tier) []policy.Key
	// Shims are the last stations of packets to children. Packets do not show them.
	Shims []api.TraceStation
}

// Shim is the object name of the stations in Config.Shims.
const Shim = "mk-shim"

// NIC begins that name for a guest without a shim.
const NIC = "NIC "

// settle is how long to wait for more stations after the last one.
const settle = 300 * time.Millisecond

// way collects the stations of a packet.
type way struct {
	Config
	rules    *rules
	stations []api.TraceStation
	packets  map[time.Duration]*judged // packets in eBPF programs, by their start time
	reached  map[string]bool           // base chains that the packet has reached
	answer   string                    // answer to our own packet
}

// judged is a packet in an eBPF program.
type judged struct {
	steps []string // verdicts so far
	look  string   // a command that shows the last rule
}

// Run follows a packet and its answer.
func Run(ctx context.Context, c Config) (api.TraceReply, error) {
	w := &way{Config: c, packets: map[time.Duration]*judged{}, reached: map[string]bool{}}
	var before map[string]uint64
	var err error
	if legacy(ctx) {
		before, err = counters(ctx)
	} else if w.rules, err = openRules(c.Flow); err == nil {
		defer w.rules.close()
	}
	if err != nil {
		return api.TraceReply{}, fmt.Errorf("trace the rules: %w", err)
	}
	if err := w.follow(ctx); err != nil {
		return api.TraceReply{}, err
	}
	if before != nil {
		after, err := counters(ctx)
		if err != nil {
			return api.TraceReply{}, err
		}
		w.count(before, after)
	}
	out := api.TraceReply{From: c.From, To: c.To, Protocol: c.Protocol.String(), Port: c.Port}
	for _, s := range c.Shims {
		came, stopped := false, false
		for _, o := range w.stations {
			came = came || o.Answer == s.Answer
			stopped = stopped || o.Answer == s.Answer && o.Outcome == api.Dropped
		}
		if s.Outcome == api.Dropped || came && !stopped {
			w.add(s)
		}
	}
	// Programs and rules report at the same time, so sort the stations.
	slices.SortStableFunc(w.stations, func(a, b api.TraceStation) int { return place(a) - place(b) })
	out.Verdict, out.Because = w.judge()
	out.Stations = w.stations
	return out, nil
}

// follow collects reports from programs and rules until the packet has passed.
func (w *way) follow(ctx context.Context) error {
	type result struct {
		answer string
		err    error
	}
	sent := make(chan result, 1)
	limit := w.Watch
	if w.Watch == 0 {
		limit = time.Minute // the probe ends earlier
		go func() {
			var r result
			r.answer, r.err = send(ctx, w.Namespace, w.Sender, w.Flow)
			sent <- r
		}()
	}
	end := time.NewTimer(limit)
	defer end.Stop()
	var events <-chan datapath.TraceEvent
	if w.Programs != nil {
		events = w.Programs.Events()
	}
	var verdicts <-chan verdict
	if w.rules != nil {
		verdicts = w.rules.verdicts
	}
	seen := false
	for {
		select {
		case ev := <-events:
			w.program(ev)
		case v, more := <-verdicts:
			if !more {
				return errors.New("trace: cannot read the kernel's messages any more")
			}
			w.rule(ctx, v)
		case r := <-sent:
			if r.err != nil {
				return r.err
			}
			w.answer = r.answer
			end.Reset(settle)
			continue
		case <-end.C:
			for range len(events) { // those that came while iptables listed a rule
				w.program(<-events)
			}
			for range len(verdicts) {
				w.rule(ctx, <-verdicts)
			}
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if w.Watch > 0 && !seen {
			seen = true
			end.Reset(probeWait + settle) // the answer takes time too
		}
	}
}

func (w *way) add(s api.TraceStation) {
	for i, old := range w.stations {
		old.Packets = s.Packets
		if old == s {
			w.stations[i].Packets++
			return
		}
	}
	s.Packets = 1
	w.stations = append(w.stations, s)
}

// program adds a station when the program has finished the packet.
func (w *way) program(ev datapath.TraceEvent) {
	p := w.packets[ev.Began]
	if p == nil {
		p = &judged{}
		w.packets[ev.Began] = p
	}
	said := ev.Reason.String()
	if ev.Point != 0 {
		said = ev.Point.String() + " of " + ev.Endpoint.String() + ": " + said
	}
	switch {
	case ev.Reason >= policy.Redirected:
		s := api.TraceStation{Answer: ev.Reply, Outcome: api.Passes, Object: "eBPF " + ev.Hook, Why: strings.Join(append(p.steps, said), ", "), Inspect: p.look}
		if ev.Reason == policy.Dropped {
			s.Outcome = api.Dropped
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
			p.look = "mknetd policy get"
			documents := w.Documents(ev.Endpoint, tier)
			own := slices.Contains(documents, policy.OwnKey)
			if rule, ok := w.Rule(ev.Endpoint, ev.Point, tier, ev.Rule); ok {
				said += " by " + rule.Policy.String() + " " + rule.Path
				p.look += " " + rule.Policy.String()
				own = rule.Policy == policy.OwnKey
			} else {
				said += " (no rule matches" + within(documents) + ")"
			}
			if own {
				p.look = "mknetd policy show " + ev.Endpoint.String()
			}
		}
		p.steps = append(p.steps, said)
	}
}

// refusals say why the last rule of a chain drops a packet.
var refusals = map[string]string{
	"MKNET-TO":   "a child kernel accepts connections to its published ports, and from pods and children if both have podAccess: allow",
	"MKNET-FROM": "a child kernel reaches other hosts, and pods and children only with podAccess: allow",
	"MKNET-IN":   "its network has hostAccess: deny",
}

// rule adds a matching rule, or the policy of a chain if it drops.
func (w *way) rule(ctx context.Context, v verdict) {
	if !v.answer {
		w.reached[v.chain] = true
	}
	guard := v.table == datapath.TableName
	if guard && v.verdict != "drop" {
		return // the programs report themselves
	}
	text, look := "policy", "iptables -t "+v.table+" -S "+v.chain
	if v.handle != 0 {
		text, look = w.rules.text(ctx, v)
	} else if v.verdict == "accept" {
		return
	}
	s := api.TraceStation{Answer: v.answer, Outcome: api.Passes, Object: "iptables " + v.table + " " + v.chain, Why: text + " (" + v.verdict + ")", Inspect: look}
	if v.family != "ip" || strings.HasPrefix(look, "nft") {
		s.Object = "nft " + v.family + " " + v.table + " " + v.chain
	}
	if v.verdict == "drop" {
		s.Outcome = api.Dropped
		if why := refusals[v.chain]; why != "" && strings.HasSuffix(text, ": -j DROP") {
			s.Why = why + " (" + text + ")"
		} else if why := datapath.Refusals[v.chain]; guard && why != "" {
			s.Why = why
		}
	}
	w.add(s)
}

// count adds the rules with new packets. With legacy iptables these may be of any flow.
func (w *way) count(before, after map[string]uint64) {
	var grown []string
	for rule, n := range after {
		if n > before[rule] {
			grown = append(grown, rule)
		}
	}
	slices.Sort(grown)
	for _, rule := range grown {
		words := strings.Fields(rule)
		s := api.TraceStation{
			Outcome: api.Passes, Object: "iptables " + words[0] + " " + words[1], Why: strings.Join(words[2:], " ") + " (counted: legacy iptables shows no single packet)",
			Inspect: "iptables -t " + words[0] + " -nvL " + words[1],
		}
		if strings.Contains(rule, "-j DROP") || strings.Contains(rule, "-j REJECT") {
			s.Outcome = api.Dropped
		}
		w.add(s)
	}
}

// place is a station's position on the packet's way.
func place(s api.TraceStation) int {
	n := 2
	switch {
	case strings.HasPrefix(s.Object, "eBPF from"):
		n = 1
	case strings.HasPrefix(s.Object, "eBPF to"), strings.HasPrefix(s.Object, "nft ip "+datapath.TableName+" "):
		n = 3 // a rule of the table only repeats a program's verdict
	case s.Object == Shim, strings.HasPrefix(s.Object, NIC):
		n = 4
	}
	if s.Answer {
		n += 4
	}
	return n
}

// judge returns the outcome for the packet, and the reason.
func (w *way) judge() (api.Outcome, string) {
	answered := w.answer != ""
	for _, answer := range []bool{false, true} {
		for _, s := range w.stations {
			if s.Answer == answer && s.Outcome == api.Dropped {
				return api.Dropped, map[bool]string{true: "the answer: "}[answer] + s.Object + ": " + s.Why
			}
			answered = answered || s.Answer
		}
	}
	came := len(w.reached) > 0 || slices.ContainsFunc(w.stations, func(s api.TraceStation) bool { return s.Packets > 0 })
	switch {
	case w.answer != "":
		return api.Passes, w.To.String() + " answers: " + w.answer
	case answered:
		return api.Passes, w.To.String() + " answers"
	case !came && w.Watch > 0:
		return api.Unknown, "no packet of the flow came within " + w.Watch.String()
	case !came:
		return api.Unknown, "no program and no rule of this node saw the packet"
	case w.reached["PREROUTING"] && !w.reached["FORWARD"] && !w.reached["INPUT"]:
		w.add(api.TraceStation{Outcome: api.Dropped, Object: "route", Why: "the kernel has no route for the packet", Inspect: "ip route get " + w.To.String() + " from " + w.From.String()})
		return api.Dropped, "the kernel has no route to " + w.To.String() + " for packets from " + w.From.String()
	}
	return api.Passes, "this node lets the packet pass, but no answer came"
}

// within returns " in A, B", or nothing without documents.
func within(documents []policy.Key) (text string) {
	separator := " in "
	for _, key := range documents {
		text, separator = text+separator+key.String(), ", "
	}
	return text
}
