package lists

import (
	"slices"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Revoking returns edits that revoke all rules of a part that they replace. Their own rules undo these revocations,
// as each later allow does. So the next endpoint lacks just the rules that they have dropped.
func (e Edits) Revoking(replaced Part) Edits {
	if !e.Replaces {
		return e
	}
	return e.plusRevoked(rulesOf(replaced))
}

// Remembering completes an edit for an endpoint whose runtime may state another list later. It stores the denials and
// the mode that the operator has repeated, and the revocations that `policy set` needs no more.
func (l List) Remembering(c Change, before List) List {
	switch {
	case c.Action == api.ListAllow:
		l.Operator.Entries = l.Operator.Entries.Plus(Part{Entries: c.Entries}.denials())
	case c.Action == api.ListEnforce && (l.Mode == api.ListEnforce || !l.Operator.Replaces):
		l.Operator.Mode = api.ListEnforce
	case c.Action == api.ListSet:
		l.Operator = l.Operator.plusRevoked(before.Operator.revoked())
	}
	return l
}

// Dropping stores the runtime's entries that the operator's part replaces as revocations, because a later PUT may
// remove these entries before Kept sees them.
func (l List) Dropping() List {
	if !l.Operator.CutsOff() {
		l.Operator = l.Operator.Revoking(Part{Entries: l.Entries})
	}
	return l
}

// rules has both directions in one form, so that they share their arithmetic.
type rules struct{ ingress, egress []policy.GroupEgress }

func rulesOf(p Part) rules {
	all := rules{egress: p.held().Rules}
	for _, in := range p.Policy.Spec().Ingress {
		all.ingress = append(all.ingress, policy.GroupEgress{To: in.From, Protocol: in.Protocol, Ports: in.Ports})
	}
	return all
}

// ingressRules is the inverse of rulesOf for ingress.
func ingressRules(list []policy.GroupEgress) (ingress []policy.GroupIngress) {
	for _, rule := range list {
		ingress = append(ingress, policy.GroupIngress{From: rule.To, Protocol: rule.Protocol, Ports: rule.Ports})
	}
	return ingress
}

// revoked returns all revocations, also those that an allow has undone.
func (e Edits) revoked() rules { return rulesOf(Part{Entries: e.Revoked, Policy: e.RevokedRules}) }

func (e Edits) plusRevoked(more rules) Edits {
	all := e.revoked()
	entries, others := allowlist.Split(allowlist.Uncovered(more.egress, all.egress))
	e.Revoked = e.Revoked.Plus(entries)
	ingress := ingressRules(allowlist.Uncovered(more.ingress, all.ingress))
	if len(ingress)+len(others) > 0 {
		e.RevokedRules = e.RevokedRules.plus(new(Document(policy.SecurityGroupSpec{Ingress: ingress}.Allowing(others...))))
	}
	return e
}

// lasting returns edits with only the revocations that no later allow has undone. An allow must cover the rule of the
// runtime too, because example.org must not bring back example.org/private.
func (e Edits) lasting(runtime Part) Edits {
	edited := List{Operator: e}.sum()
	allowed := rulesOf(edited.plus(Part{Entries: e.Entries})) // without a list, the sum has no entries
	gone := e.revoked()
	hidden := runtime.held().Within(allowlist.Set{Rules: gone.egress}).Rules
	gone.egress = allowlist.Uncovered(slices.Concat(gone.egress, hidden), allowed.egress)
	gone.ingress = allowlist.Uncovered(gone.ingress, allowed.ingress)
	if e.Replaces && edited.mode() == "" { // the operator has opened all egress
		gone.egress = nil
	}
	gone.egress = allowlist.Set{Rules: gone.egress}.Beyond(allowlist.Set{}).Rules
	return Edits{}.plusRevoked(gone)
}

// withoutRules takes the revoked rules that no entry can spell from a part.
func (p Part) withoutRules(revoked *Document) Part {
	if revoked == nil {
		return p
	}
	gone := rulesOf(Part{Policy: revoked})
	p.Entries.Rules = allowlist.SubtractPeers(p.Entries.Rules, gone.egress)
	if p.Policy != nil {
		own := rulesOf(Part{Policy: p.Policy})
		p.Policy = &Document{
			Ingress:       ingressRules(allowlist.SubtractPeers(own.ingress, gone.ingress)),
			Egress:        allowlist.SubtractPeers(own.egress, gone.egress),
			EgressDefault: p.Policy.EgressDefault,
		}
	}
	return p
}
