package lists

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/policy/localports"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Change is an operator's request.
type Change struct {
	Action    string // of an api.ListRequest
	Entries   allowlist.Set
	Policy    *Document // for ListSet the whole policy, and else more egress rules
	Published []string
	Resets    bool       // a ListRemove that means to undo edits, and not to end the policy of the ADD
	Gateway   netip.Addr // see HostEnv
	Now       time.Time
}

// ReadChange checks the entries of a request.
func ReadChange(req api.ListRequest, now time.Time) (Change, error) {
	c := Change{Action: req.Action, Published: req.Published, Now: now}
	takesEntries := slices.Contains([]string{api.ListAllow, api.ListRevoke, api.ListSet}, req.Action)
	if !takesEntries && len(req.Entries)+len(req.Published) > 0 {
		return c, errors.New("only allow, revoke and set take entries")
	}
	if req.Policy != "" && req.Action != api.ListSet {
		return c, errors.New("only set takes a policy")
	}
	o := allowlist.Options{Host: true, Running: req.Action == api.ListAllow, Idle: req.Action == api.ListRevoke}
	parsed, errEntries := allowlist.Parse(o, strings.Join(req.Entries, ",\n"))
	c.Entries = parsed.Set
	_, errPorts := localports.Parse(api.LocalPorts{Published: req.Published})
	if err := errors.Join(errEntries, errPorts); err != nil || req.Policy == "" {
		return c, err
	}
	part, err := readNewPolicy([]byte(req.Policy))
	c.Policy = part.Policy
	c.Entries = c.Entries.Plus(part.Entries)
	return c, err
}

// Edit changes the list of an endpoint while that is locked.
type Edit struct {
	Apply      func(endpoint.Endpoint) (List, error)
	Failed     func(error) error // takes back the other effects of Apply, and adds its own error
	OnlyCloses bool              // so it counts even if it cannot be stored
}

// OnlyCloses reports whether the change can open nothing.
func (c Change) OnlyCloses() bool {
	switch c.Action {
	case api.ListRevoke:
		return len(c.Entries.Denials) == 0
	case api.ListAllow:
		return !c.Entries.Allows() && c.Policy == nil && len(c.Published) == 0
	case api.ListSet:
		rules := c.Policy.Spec()
		rejects := rules.EgressDefault == policy.Reject || rules.EgressDefault == policy.Deny
		return rejects && len(rules.Ingress)+len(c.Rules())+len(c.Entries.HostPorts)+len(c.Published) == 0
	}
	return c.Action == api.ListEnforce // what it has learned was open before
}

// Rules returns all egress rules of the change.
func (c Change) Rules() []policy.GroupEgress {
	return slices.Concat(c.Entries.Rules, c.Policy.Spec().Egress)
}

// Edit returns the list after a change. It changes only the operator's part.
func (l List) Edit(c Change) (_ List, warnings []string, err error) {
	before := l.sum()
	switch c.Action {
	case api.ListAllow:
		err = l.allow(c, before)
	case api.ListRevoke:
		warnings, err = l.revoke(c, before)
	case api.ListSet:
		err = l.set(c, before)
		warnings = keptDenials(before.Entries.Beyond(c.Entries).Denials)
	case api.ListRemove:
		l.Operator = Edits{}
	case api.ListEnforce, api.ListAudit, api.ListLearn:
		l.setMode(c, before)
	default:
		err = fmt.Errorf("the action is %.40q: want allow, revoke, set, remove, enforce, audit or learn", c.Action)
	}
	if c.Action != api.ListRevoke {
		warnings = append(warnings, StayClosed(c.Entries, l.Held().Denials)...)
	}
	return l, warnings, err
}

// StayClosed warns of the first allowed entry that a denial cancels.
func StayClosed(entries allowlist.Set, denials allowlist.Denials) []string {
	if len(denials) == 0 {
		return nil
	}
	for _, g := range allowlist.Grants(entries.Rules...) {
		if denial := denials.Covering(g); denial != "" {
			return []string{fmt.Sprintf("%s stays closed, because of the denial %s", g, denial)}
		}
		if denial := denials.OfAllAddresses(g); denial != "" && g.Peer.Domain != "" {
			return []string{fmt.Sprintf("%s stays closed, because the denial %s has its addresses too. "+
				"Remove that denial: a list closes all other addresses by itself", g, denial)}
		}
	}
	if i := slices.IndexFunc(entries.HostPorts, denials.HasHostPort); i >= 0 {
		return []string{fmt.Sprintf("localhost:%d stays closed, because of a denial", entries.HostPorts[i])}
	}
	return nil
}

// Held returns all entries that count now, and the egress rules beside them.
func (l List) Held() allowlist.Set { return l.sum().held() }

// held returns the entries, and the egress rules beside them.
func (p Part) held() allowlist.Set {
	return p.Entries.Plus(allowlist.Set{Rules: p.Policy.Spec().Egress})
}

// confine gives a mode to a list that may have left egress open.
func (l *List) confine(mode string) {
	if l.AddsToNothing() { // if a container's networks get lists later, these add only their ports of localhost
		l.Operator.Entries.Rules = nil
		l.Operator.Replaces = true
		l.Operator.KeepsPorts = true
	}
	l.Operator.Mode = mode
}

// ErrOpenHost is the error for a denial of localhost without a list.
var ErrOpenHost = errors.New("a denial of localhost closes only entries localhost:PORT. " +
	"Without a list the host is open at its own addresses, so deny these")

func (l *List) allow(c Change, before Part) error {
	if before.mode() == "" && !c.Entries.Allows() && len(before.Entries.HostPorts) == 0 && c.Entries.Denials.NameHost() {
		return ErrOpenHost
	}
	if before.mode() == "" && (c.Entries.Allows() || c.Policy != nil) {
		l.confine(api.ListEnforce)
	}
	own := &l.Operator
	lasting := List{Part: l.Part, Operator: *own} // a network may lose its denials
	added := c.Entries.Beyond(lasting.Held())
	ofNetworks := added.Minus(added.Beyond(List{Networks: l.Networks}.Held()))
	ofNetworks.Denials = nil
	own.Entries = own.Entries.Plus(added.Minus(ofNetworks))
	own.Shared.Entries = own.Shared.Entries.Plus(ofNetworks)
	if rules := (allowlist.Set{Rules: c.Policy.Spec().Egress}).Beyond(before.held()).Rules; len(rules) > 0 {
		own.Policy = new(Document(own.Policy.Spec().Allowing(rules...)))
	}
	return l.publish(c, before, localports.Set.Plus)
}

func (l *List) publish(c Change, before Part, edit func(held, named localports.Set) (localports.Set, error)) error {
	if len(c.Published) == 0 {
		return nil
	}
	held, errHeld := localports.Parse(api.LocalPorts{Published: before.Published})
	named, errNamed := localports.Parse(api.LocalPorts{Published: c.Published})
	if err := errors.Join(errHeld, errNamed); err != nil {
		return err
	}
	next, err := edit(held, named)
	l.Operator.Published = append([]string{}, next.Text().Published...)
	return err
}

func (l *List) revoke(c Change, before Part) (warnings []string, _ error) {
	rules := c.Rules()
	if len(rules) > 0 && before.mode() != api.ListEnforce {
		return nil, errors.New("no list is enforced, so there is nothing to revoke: enforce the list, or deny the entry")
	}
	absent := allowlist.Set{HostPorts: c.Entries.HostPorts, Denials: c.Entries.Denials}.Beyond(before.Entries)
	if !absent.IsZero() {
		return nil, fmt.Errorf("%s is not in the list", absent.Words()[0])
	}
	was := l.withNeighbours(policy.SecurityGroupSpec{Egress: before.held().Rules}).Egress
	l.remove(c, before)
	after := l.sum()
	if after.mode() == "" && before.mode() != "" { // without its last rule, a policy allows all
		l.Operator.Mode = before.mode()
	}
	rest := after.held()
	rest.Rules = l.withNeighbours(policy.SecurityGroupSpec{Egress: rest.Rules}).Egress
	warning, err := allowlist.CheckRevoked(rules, was, rest, l.Container.Neighbours.Spec().Egress)
	if err != nil {
		return nil, err
	}
	if warning != "" {
		warnings = append(warnings, warning)
	}
	return warnings, l.publish(c, before, localports.Set.Minus)
}

// remove takes entries out of the operator's part, and notes those of the other parts.
func (l *List) remove(c Change, before Part) {
	own := &l.Operator
	if c.Policy != nil && own.hasNeighbours() { // Revoked cannot have rules, so the operator's part takes over
		before.Policy = new(Document(l.withNeighbours(before.Policy.Spec())))
		before.Entries.Denials = own.Entries.Denials
		*own = Edits{Part: before, Revoked: own.Revoked, Replaces: true, Since: own.Since}
	}
	gone := c.Entries.Plus(allowlist.Set{Rules: c.Policy.Spec().Egress})
	own.Part = own.minus(gone)
	own.Learned = own.Learned.Minus(gone)
	own.Shared = own.Shared.minus(gone)
	rest := l.Held()
	rest.Rules = l.withNeighbours(policy.SecurityGroupSpec{Egress: rest.Rules}).Egress
	own.Revoked = own.Revoked.Plus(c.Entries.Common(rest))
}

// setMode takes the entries of the change as learned ones.
func (l *List) setMode(c Change, before Part) {
	if before.mode() == api.ListLearn { // else another change has come first
		l.Operator.Learned = l.Operator.Learned.Plus(c.Entries.Beyond(before.held()))
	}
	if c.Action == before.mode() {
		if len(l.Networks) > 0 { // their mode may change
			l.Operator.Mode = c.Action
		}
		return
	}
	l.confine(c.Action)
	l.Operator.Since = time.Time{}
	if AllowsAll(c.Action) {
		l.Operator.Since = c.Now
	}
}
