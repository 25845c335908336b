package lists

import (
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// NetworkChange is an edit of the list of a container's network.
type NetworkChange struct {
	Before, After List
	Revokes       bool
}

// Following returns a container's edits after a change of its network. After `policy set`, they may have copies of
// the network's entries and mode, which must keep nothing open. A revoke also closes the entries of `policy allow`.
func (e Edits) Following(c NetworkChange) Edits {
	was := c.Before.sum()
	now := c.After.sum()
	if now.mode() == "" || (!e.Replaces && !c.Revokes) {
		return e
	}
	if AllowsAll(was.mode()) && !AllowsAll(now.mode()) && e.Policy.Spec().EgressDefault == policy.Audit {
		e.Part = e.minus(allowlist.Set{Rules: allowlist.EveryName()})
		e.Policy = e.Policy.plus(&Document{EgressDefault: policy.Reject})
		e = e.sharing(e.held().Fixed()) // both modes bring all names from /etc/hosts
		e.Shared.Entries = e.Shared.Entries.Plus(allowlist.Set{Rules: now.Entries.Beyond(was.Entries).Rules})
	}
	lost := was.Entries.Beyond(now.Entries)
	lost.Denials = nil
	return e.sharing(lost.Plus(e.held().Fixed().CoveredBy(lost))) // a wildcard has brought names from /etc/hosts
}

// sharing moves some entries to Shared.
func (e Edits) sharing(entries allowlist.Set) Edits {
	moved := e.plus(Part{Entries: e.Learned}).narrowed(allowlist.Set.Within, entries)
	if moved.IsZero() {
		return e
	}
	wasConfined := e.Replaces && !e.KeepsEgress && e.mode() != ""
	e.Part = e.minus(entries)
	e.Learned = e.Learned.Minus(entries)
	e.Shared = e.Shared.minus(moved.held()).plus(moved)
	if wasConfined && e.mode() == "" { // without its last rule, a policy allows all
		e.Mode = api.ListEnforce
	}
	return e
}

// shared returns what both Shared and the other parts allow. Either side may have the narrower entry.
func (l List) shared() Part {
	own := l.Operator.Shared
	if own.IsZero() || l.Base().AddsToNothing() {
		return own
	}
	others := l.Base().Held()
	both := own.narrowed(allowlist.Set.CoveredBy, others)
	narrower := others.CoveredBy(own.held()).Minus(both.held().Plus(own.held().Fixed()).Plus(l.Operator.Revoked))
	return both.plus(Part{Entries: narrower})
}

// narrowed applies a method of Set to the entries and to the egress rules.
func (p Part) narrowed(method func(s, other allowlist.Set) allowlist.Set, other allowlist.Set) Part {
	rest := Part{Entries: method(p.Entries, other)}
	if rules := method(allowlist.Set{Rules: p.Policy.Spec().Egress}, other).Rules; len(rules) > 0 {
		rest.Policy = new(Document(policy.SecurityGroupSpec{}.Allowing(rules...)))
	}
	return rest
}
