package lists

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/text/quote"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

var errEndsList = errors.New("this policy says nothing about egress, so it would end the list and open every site. " +
	"To keep the list, add your rules to a copy of it. To end it, add egressDefault: allow")

// set replaces the entries and the egress rules. It keeps the denials, because only revoke ends them.
func (l *List) set(c Change, before Part) error {
	if err := checkPeers(c.Policy.Spec(), before); err != nil {
		return err
	}
	file := Part{Entries: c.Entries, Policy: c.Policy}
	onlyPolicy := c.Policy != nil && !c.Entries.Allows() && len(c.Published) == 0
	switch {
	case file.OnlyDenies() && !l.AddsToNothing():
		return ErrOnlyDenies
	case file.OnlyDenies():
		l.Operator.Entries = l.Operator.Entries.Plus(c.Entries)
		return nil
	case onlyPolicy && c.Policy.Spec().IgnoresEgress() && before.mode() != "":
		return errEndsList
	case onlyPolicy:
		l.Operator = l.withPolicy(c, before)
	default:
		l.Operator = l.withList(c, before)
	}
	l.Operator.KeepsEgress = Replacing(l.Base().sum(), l.Operator.Part).KeepsEgress
	return nil
}

// checkPeers refuses a policy in which a rule of the present one has lost its peers.
func checkPeers(next policy.SecurityGroupSpec, before Part) error {
	old := before.Policy.Spec()
	old.Egress = slices.Concat(old.Egress, before.Entries.Rules)
	for _, d := range policy.Directions {
		if path := next.LostPeers(old, d); path != "" {
			return fmt.Errorf("%s is missing, so a rule that has named its peers would allow every address. "+
				"If you mean that, write [{cidr: 0.0.0.0/0}, {cidr: '::/0'}]", path)
		}
	}
	return nil
}

// withPolicy returns the edits for a file with only a policy. They keep the ports of localhost, unless the policy
// drops their packets in a child.
func (l List) withPolicy(c Change, before Part) Edits {
	keepsPorts := !c.Gateway.IsValid() || admitsRelay(c.Policy.Spec(), before.ports(), c.Gateway)
	own := l.Operator.replacedBy(c, keepsPorts)
	if keepsPorts && c.Gateway.IsValid() && c.Policy.EgressDefault != "" { // Compile adds them while needed
		own.Policy = new(Document(withoutRelay(c.Policy.Spec(), before.ports(), c.Gateway)))
	}
	return own
}

// withList returns the edits for a file with a list. They keep -p and a container's neighbours. Unless the file
// also has a policy, they keep the ingress rules.
func (l List) withList(c Change, before Part) Edits {
	old := l.Operator
	own := old.replacedBy(c, false)
	own.KeepsNeighbours = old.hasNeighbours() && l.Container.Neighbours != nil
	own.Revoked = own.Revoked.Plus(old.Revoked.Common(allowlist.Set{Rules: l.Container.Neighbours.Spec().Egress}))
	own.Published = before.Published
	if len(c.Published) > 0 {
		own.Published = c.Published
	}
	if ingress := before.Policy.Spec().Ingress; c.Policy == nil && len(ingress) > 0 {
		own.Policy = &Document{Ingress: ingress}
	}
	if c.Policy.Spec().EgressDefault == "" {
		own.Mode = api.ListEnforce
	}
	return own
}

// replacedBy returns edits with the file of a change, the old denials, and perhaps the old ports.
func (e Edits) replacedBy(c Change, keepsPorts bool) Edits {
	return Edits{
		Part:       e.outlasting(keepsPorts).plus(Part{Entries: c.Entries, Policy: c.Policy}),
		Revoked:    Part{Entries: e.Revoked}.outlasting(keepsPorts).Entries,
		Shared:     e.Shared.outlasting(keepsPorts),
		Replaces:   true,
		KeepsPorts: keepsPorts && (e.KeepsPorts || !e.Replaces),
	}
}

// keptDenials returns the warning for the denials that the file of a set lacks.
func keptDenials(kept allowlist.Denials) []string {
	if len(kept) == 0 {
		return nil
	}
	const most = 20
	entries := kept.Entries()
	warning := "denials stay, although the file lacks them. To end them, give mknetd policy revoke the flag --deny " +
		quote.Word(strings.Join(entries[:min(most, len(entries))], ","))
	if len(entries) > most {
		warning += fmt.Sprintf(" (and %d more)", len(entries)-most)
	}
	return []string{warning}
}
