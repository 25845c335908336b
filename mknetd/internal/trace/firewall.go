package trace

// This file turns firewall rules into hops. A hop gets its fields first, and describeRule makes its text last.

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/datapath/table"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/api"
)

// refusals say why the last rule of one of mknet's iptables chains drops a packet.
var refusals = map[string]string{
	"MKNET-TO":   "a child kernel accepts connections to its published ports, and from pods and children if both have podAccess: allow",
	"MKNET-FROM": "a child kernel reaches other hosts, and pods and children only with podAccess: allow",
	"MKNET-IN":   "its network has hostAccess: deny",
}

// policyChains are the chains of mknet's table in which the policy programs drop packets.
var policyChains = map[string]string{
	"denied":  "the egress policy of the sender denies it",
	"revoked": "the ingress policy of the receiver denies it",
	"forward": "the ingress policy of the receiver denies it",
	"output":  "the ingress policy of the receiver denies it",
}

// rule adds a hop for a matching rule, or for the policy of a chain if it drops.
func (w *way) rule(ctx context.Context, m message) {
	l := w.leg(m.answer)
	l.note(m)
	v := m.verdict
	h := hop{
		Answer:  v.answer,
		Outcome: api.Passes,
		Family:  familyNames[v.family],
		Table:   v.table,
		Chain:   v.chain,
		Handle:  v.handle,
	}
	switch {
	case m.milestone > unseen, v.verdict == "", v.handle == 0 && v.verdict == "accept":
		return
	case inPolicyTable(h) && v.verdict != "drop": // the programs add their own hops
		return
	case inPolicyTable(h) && (v.chain == table.ProbeLeaves || v.chain == table.ProbeArrives): // the probe's planned end
		l.reach(through)
		return
	}
	w.rules.name(ctx, &h)
	outline := w.rules.outline(v)
	h.Action = cmp.Or(actions[outline.Statement], actions[outline.Target], v.verdict)
	if v.verdict == "drop" {
		h.Outcome = api.Dropped
		switch {
		case !isOwn(h):
			w.noteForeignDrop(h)
		case inPolicyTable(h) && table.Refusals[v.chain] != "", refusals[v.chain] != "" && !outline.Conditional:
			h.Reason = api.SettingDenies
		case inPolicyTable(h) && policyChains[v.chain] != "":
			h.Reason = api.PolicyDenies
		}
	}
	w.add(h)
}

// noteForeignDrop fills job.dropping with the first drop by another program.
func (w *way) noteForeignDrop(h hop) {
	if w.dropping == nil || w.dropping.Chain != "" {
		return
	}
	l := w.leg(h.Answer)
	*w.dropping = api.DroppingRule{Family: h.Family, Table: h.Table, Chain: h.Chain, Handle: h.Handle, Hook: "forward"}
	switch {
	case l.toHost:
		w.dropping.Hook = "input"
		w.dropping.Port = l.to.Port()
	case l.progress < routed:
		w.dropping.Hook = "prerouting"
	}
}

// note records how far the packet has come, and its header. The addresses stay those of the route lookup.
func (l *leg) note(m message) {
	l.reach(m.milestone)
	l.toHost = l.toHost || (m.milestone > unseen && m.chain == "input")
	if !m.from.IsValid() {
		return
	}
	l.ttl = m.ttl
	if l.progress < routing || m.milestone == routing {
		l.from, l.to, l.link, l.mark = m.from, m.to, m.link, m.mark
	}
}

// count adds a hop for a rule of legacy iptables if its counter has grown. Any flow can raise a counter, so another
// program's rule gets a hop only if its action explains the fate of the traced packet.
func (w *way) count(program string, before, after map[legacyRule]uint64) {
	var grown []legacyRule
	for rule, n := range after {
		if n > before[rule] {
			grown = append(grown, rule)
		}
	}
	slices.SortFunc(grown, func(a, b legacyRule) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	for _, rule := range grown {
		target := rule.target()
		h := hop{
			Outcome: api.Passes,
			Kind:    api.HopLegacy,
			Program: program,
			Family:  nft.FamilyName(w.family().Family),
			Table:   rule.table,
			Chain:   rule.chain,
			Rule:    rule.text,
			Action:  actions[target],
		}
		fits := isOwn(h) || (h.Action != "" && w.hasOtherReceiver())
		switch {
		case target == "DROP", target == "REJECT":
			h.Outcome = api.Dropped
			h.Action = "drop"
			fits = (w.packet.progress < through || w.answer.underWay()) && w.firstDrop() == nil
		case h.Action == "ttl":
			h.Answer = w.packet.ttl > 1
			fits = w.ttlExpires(h.Answer)
		}
		if fits {
			w.add(h)
		}
	}
}

// hasOtherDestination reports whether NAT has changed the packet's destination.
func (w *way) hasOtherDestination() bool {
	return w.packet.to.IsValid() && w.packet.to != netip.AddrPortFrom(w.To, w.Port)
}

// hasOtherReceiver is hasOtherDestination, but also notices TPROXY, which keeps the addresses.
func (w *way) hasOtherReceiver() bool {
	return w.hasOtherDestination() || (w.packet.toHost && !isLocal(w.To))
}

// diverts reports whether a hop is another program's rule that gives the packet to another receiver. NETMAP changes
// only the source if it comes after routing.
func (w *way) diverts(h hop) bool {
	changesReceiver := slices.Contains([]string{"dnat", "redirect", "tproxy"}, h.Action)
	return !isOwn(h) && (changesReceiver || (h.Action == "netmap" && w.hasOtherDestination()))
}

// ownComment matches the comments of mknet's rules. The output leaves them out.
var ownComment = lazyre.New(`-m comment --comment "mknet[^"]*" `)

// describeRule makes the texts of a firewall rule's hop from its fields.
func (w *way) describeRule(h *hop) {
	if isOwn(*h) {
		h.Rule = ownComment().ReplaceAllString(h.Rule, "")
	}
	h.Object = fmt.Sprintf("%s %s %s", h.Program, h.Table, h.Chain)
	h.Why = fmt.Sprintf("%s (%s)", h.Rule, h.Action)
	switch h.Kind {
	case api.HopIPTables:
		h.Inspect = fmt.Sprintf("%s -t %s -S %s", h.Program, h.Table, quote.Word(h.Chain))
	case api.HopLegacy:
		h.Why = h.Rule + " (counted: legacy iptables shows no single packet)"
		h.Inspect = fmt.Sprintf("%s -t %s -nvL %s", h.Program, h.Table, quote.Word(h.Chain))
	default:
		h.Object = fmt.Sprintf("nft %s %s %s", h.Family, h.Table, h.Chain)
		h.Inspect = fmt.Sprintf("nft -a list chain %s %s %s", h.Family, h.Table, h.Chain)
		if quote.Word(h.Table+h.Chain) != h.Table+h.Chain { // nft joins its arguments, so a shell's quotes do not help
			h.Inspect = "nft -a list ruleset"
		}
	}
	switch {
	case h.Reason == api.SettingDenies && inPolicyTable(*h):
		h.Why = table.Refusals[h.Chain]
	case h.Reason == api.SettingDenies:
		h.Why = refusals[h.Chain] + " (" + h.Rule + ")"
	case h.Reason == api.PolicyDenies:
		h.Why = policyChains[h.Chain]
		w.explainNAT(h)
	case h.Reason == api.TTLExpires:
		h.Why += ": the TTL or hop limit is then too low for the next router"
	case h.Action == "tproxy" && h.Outcome == api.Dropped:
		h.Why += ": no transparent proxy listens there"
	}
}

// explainNAT says which destination the policy has evaluated, if NAT has changed it. The programs trace only packets
// with the addresses of the request, so they do not name the rule.
func (w *way) explainNAT(h *hop) {
	if h.Answer || !w.hasOtherDestination() {
		return
	}
	text := w.packet.to.String()
	if w.packet.to.Port() == 0 {
		text = w.packet.to.Addr().String()
	}
	if w.byOrigin {
		h.Why += ". NAT has changed the destination to " + text + ", and all policies but the pod's list evaluate that one"
		return
	}
	h.Why += ". NAT has changed the destination to " + text +
		", as for a published port or a Service, and policies evaluate that one. " +
		"A rule must allow it: one for " + w.To.String() + " or for a domain name of it does not"
	h.Inspect = "mknetd trace --proto " + w.Protocol.String() + " " + w.From.String() + " " + quote.Word(text)
	if w.watch > 0 {
		h.Inspect += " --watch"
	}
}
