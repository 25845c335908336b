package lists

import (
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Following returns a container's edits after a change of its network's list. The edits may have copies of the
// network's entries and mode, as after `policy show | policy set`. These must keep nothing open that the network closes.
func (e Edits) Following(before, after List) Edits {
	was := before.sum()
	now := after.sum()
	if now.mode() == "" {
		return e
	}
	if AllowsAll(was.mode()) && !AllowsAll(now.mode()) && e.Policy.Spec().EgressDefault == policy.Audit {
		e.Part = e.minus(allowlist.Set{Rules: []policy.GroupEgress{allowlist.EveryName()}})
		e.Policy = e.Policy.plus(&Document{EgressDefault: policy.Reject})
		e.Withdrawn.Entries = e.Withdrawn.Entries.Plus(allowlist.Set{Rules: now.Entries.Beyond(was.Entries).Rules})
	}
	lost := was.Entries.Minus(now.Entries)
	lost.Denials = nil
	return e.withdrawing(lost)
}

// withdrawing moves some entries to Withdrawn.
func (e Edits) withdrawing(lost allowlist.Set) Edits {
	taken := e.plus(Part{Entries: e.Learned}).within(lost)
	if taken.IsZero() {
		return e
	}
	wasConfined := e.Replaces && !e.KeepsEgress && e.mode() != ""
	e.Part = e.minus(lost)
	e.Learned = e.Learned.Minus(lost)
	e.Withdrawn = e.Withdrawn.minus(taken.held()).plus(taken)
	if wasConfined && e.mode() == "" { // without its last rule, a policy allows all
		e.Mode = api.ListEnforce
	}
	return e
}

// within returns the entries and egress rules that minus would take.
func (p Part) within(other allowlist.Set) Part {
	shared := Part{Entries: p.Entries.Within(other)}
	if rules := (allowlist.Set{Rules: p.Policy.Spec().Egress}).Within(other).Rules; len(rules) > 0 {
		shared.Policy = new(Document(policy.SecurityGroupSpec{}.Allowing(rules...)))
	}
	return shared
}
