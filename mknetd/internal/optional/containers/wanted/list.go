package wanted

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

// ChangedList replaces the options of a network, because neither engine can change them.
type ChangedList struct {
	Lifetime
	Name     string
	Original map[string]string // the options of `network create`
	Edits    lists.Edits       `json:",omitzero"`
	Options  map[string]string // the sum of both, which members read
	Since    time.Time         // earlier flows do not count for learning
}

func (l ChangedList) IsChanged() bool { return !maps.Equal(l.Original, l.Options) }

// NamedNetwork is a network with its list.
type NamedNetwork struct {
	ChangedList
	Key      string // see NetworkKey
	Attached string // the Network of its endpoints
	ID       string // of Docker
	Net      Network
	Gateways []netip.Addr
}

func NewNamedNetwork(name, key, attached string, n Network) NamedNetwork {
	list := ChangedList{Name: name, Original: n.Options, Options: n.Options}
	return NamedNetwork{ChangedList: list, Key: key, Attached: attached, Net: n}
}

// member returns a container that has only this network.
func (n NamedNetwork) member() *Member {
	m := &Member{Net: n.Net}
	m.Net.Options = n.Options
	return m
}

func (n NamedNetwork) Describe(l lists.List) api.List {
	reply := l.Describe()
	reply.Changed = n.IsChanged()
	reply.File = n.Net.ListFile
	if n.Net.Internal {
		reply.Mode = api.ListEnforce
	}
	return reply
}

// List returns the options of `network create` with an operator's changes. A faulty option has no entries.
func (n NamedNetwork) List() (lists.List, []string) {
	var r Rights
	original, _ := r.read(n.member(), n.Original) // then no container starts
	l := lists.List{Part: lists.Part{Mode: ModeOf(n.Original), Entries: original}, Operator: n.Edits}
	return l, slices.Compact(r.Warnings)
}

// Edit works out the new state of a network. It changes nothing.
func (n NamedNetwork) Edit(change lists.Change) (next NamedNetwork, reply api.List, _ error) {
	before, _ := n.List()
	after, warnings, err := before.Edit(change)
	if err != nil {
		return n, reply, err
	}
	next = n
	next.Edits = after.Operator
	next.Options = optionsOf(after)
	if hasList(n.Original) == hasList(next.Options) && maps.Equal(next.Options, optionsOf(after.Base())) {
		next.Edits = lists.Edits{}
		next.Options = n.Original
	}
	if _, err := next.member().CheckLimits(); err != nil && change.Action != api.ListRemove {
		return n, reply, err
	}
	reply = next.Describe(after)
	reply.Warnings = warnings
	was := before.ActiveMode()
	switch {
	case was == "" && reply.Mode != "":
		reply.Warnings = append(reply.Warnings, "the network had no list: now its containers are confined, "+
			"so they cannot reach the host, and only their published ports are open from outside")
	case was != "" && reply.Mode == "":
		reply.Warnings = append(reply.Warnings, "the network was made without a list, so it is open again")
	}
	if lists.AllowsAll(reply.Mode) && reply.Mode != was {
		next.Since = change.Now
	}
	return next, reply, nil
}

// optionsOf returns the options of `network create` that make an equal list.
func optionsOf(l lists.List) map[string]string {
	described := l.Describe()
	options := map[string]string{}
	if described.Mode != "" {
		options[OptionAllow] = strings.Join(described.Allow, ", ")
	}
	if described.Deny != "" {
		options[OptionDeny] = described.Deny
	}
	if lists.AllowsAll(described.Mode) {
		options[described.Mode] = "true"
	}
	return options
}

// Exception says how a container differs from what the operator expects after a change.
func (m *Member) Exception(l lists.List, change lists.Change) string {
	const cause = ", because of another network or a policy of its own"
	lacking := allowlist.Set{Denials: change.Entries.Denials}.Beyond(l.Held())
	if !lacking.IsZero() && change.Action != api.ListRevoke {
		return "does not get " + lacking.Words()[0] + ", because an operator has revoked that denial for it"
	}
	audits := lists.AllowsAll(l.ActiveMode())
	if wanted := lists.AllowsAll(ModeOf(m.Net.Options)); wanted && !audits {
		return "stays confined" + cause
	} else if !wanted && audits {
		return "still reaches every site" + cause
	}
	held := l.Held()
	revokes := change.Action == api.ListRevoke
	grants := allowlist.Grants(held.Rules...)
	for _, entry := range allowlist.Grants(change.Entries.Rules...) {
		open := slices.ContainsFunc(grants, func(g allowlist.Grant) bool { return g.Opens(entry) })
		if open && revokes {
			return fmt.Sprint("still reaches ", entry, cause)
		} else if !open && !revokes {
			return fmt.Sprint("does not get ", entry, cause)
		}
	}
	ofNetwork, _ := new(Rights).read(m, m.Net.Options) // the change has checked them
	if below := held.CoveredBy(change.Entries).Beyond(ofNetwork).Words(); revokes && len(below) > 0 {
		return fmt.Sprint("still reaches ", below[0], cause)
	}
	return ""
}
