// Package lists has the allow list of a workload as its users have written it, and derives all rights from that.
//
//	list.go     what mknetd stores
//	compile.go  the one function from a list to rights
//	edit.go     allow, deny, revoke, remove and the modes; set.go has set
//	follow.go   the effect of a network's change on the edits of its containers
//	show.go     the entries with their writers
//	file.go     the files of -f
//	denials.go  how the text of a policy spells denials
//	printed.go  the forms that only mknetd writes
//	request.go  the checks of a caller's ADD
//	restart.go  what a new endpoint inherits from the last one with its ID
//	revocations.go  what `policy set` drops, and what an allow undoes
//	runtime.go  the part that a runtime states
//	record.go   the list of an endpoint's record, also of one from before lists were stored
//
// No function here reads a file or asks the kernel. Package allowlist reads and spells the entries.
package lists

import (
	"time"

	"mknet/spec/allowlist"
)

// List is the source of a workload's own policy. Its JSON is a stored format, and a part of the API.
type List struct {
	Part                // with which the workload has started: its flags, its CNI configuration, a container's options
	Networks  []Part    `json:"networks,omitempty"` // of a container
	Operator  Edits     `json:"operator,omitzero"`
	Container Container `json:"container,omitzero"`
	// BaseDenials are the entries that come from the ADD's basePolicy. They stay if a runtime states another list.
	BaseDenials allowlist.Set `json:"baseDenials,omitzero"`
}

// Part has the entries of one writer.
type Part struct {
	Name      string        `json:"name,omitempty"` // of a network
	Mode      string        `json:"mode,omitempty"` // as in api.List; the last part with one decides
	Entries   allowlist.Set `json:"entries,omitzero"`
	Policy    *Document     `json:"policy,omitempty"`   // rules beside the entries
	Published []string      `json:"published,omitzero"` // all values of a job's -p; nil: those of the earlier parts
}

// Edits are the changes of an operator. `policy remove` drops them.
type Edits struct {
	Part
	Learned allowlist.Set `json:"learned,omitzero"`
	Revoked allowlist.Set `json:"revoked,omitzero"` // from the other parts, also if these get an entry later
	Since   time.Time     `json:"since,omitzero"`   // earlier flows do not count for learning

	RevokedRules *Document `json:"revokedRules,omitempty"` // as Revoked, for the rules that no entry can spell

	Shared Part `json:"shared,omitzero"` // counts only while another part allows it too; see Following

	// With Replaces, only the denials of the other parts count, and what the other fields keep.
	Replaces        bool `json:"replaces,omitempty"`
	KeepsPorts      bool `json:"keepsPorts,omitempty"`
	KeepsNeighbours bool `json:"keepsNeighbours,omitempty"`
	KeepsEgress     bool `json:"keepsEgress,omitempty"` // see Replacing
}

// Container are the facts about a container that its rules depend on.
type Container struct {
	Neighbours *Document `json:"neighbours,omitempty"` // the rules for its network and its published ports
	Hosts      string    `json:"hosts,omitempty"`      // of --add-host, in the form of /etc/hosts
}

// IsZero reports whether the part has no effect.
func (p Part) IsZero() bool { return p.Policy == nil && !p.isList() }

// isList reports whether the part has more than a policy.
func (p Part) isList() bool { return p.Mode != "" || !p.Entries.IsZero() || p.Published != nil }

// IsZero reports whether no operator has changed the list.
func (e Edits) IsZero() bool { return e.Policy == nil && !e.Replaces && !e.isList() }

func (e Edits) hasNeighbours() bool { return !e.Replaces || e.KeepsNeighbours }

func (e Edits) isList() bool {
	return e.Part.isList() || !e.Learned.IsZero() || !e.Revoked.IsZero() || e.RevokedRules != nil || !e.Shared.IsZero()
}

// IsZero reports whether the workload has no policy of its own.
func (l List) IsZero() bool { return l.Part.IsZero() && len(l.Networks) == 0 && l.Operator.IsZero() }

// Base returns the list without an operator's changes.
func (l List) Base() List {
	l.Operator = Edits{}
	return l
}

// parts returns the parts as they count now, with their writers as names.
func (l List) parts() []Part {
	start := l.Part
	start.Name = "start"
	all := []Part{start}
	for _, network := range l.Networks {
		network.Name = "network " + network.Name
		all = append(all, network)
	}
	for i, p := range all {
		all[i] = l.Operator.over(p)
	}
	own := l.Operator.plus(l.shared())
	own.Name = "operator"
	return append(all, own, Part{Name: "learning", Entries: l.Operator.Learned})
}

// over returns what the edits leave of another part.
func (e Edits) over(p Part) Part {
	if !e.Replaces {
		return p.minus(e.Revoked).withoutRules(e.RevokedRules)
	}
	rest := p.outlasting(e.KeepsPorts)
	if e.KeepsEgress {
		rest.Mode = p.Mode
		rest.Entries.Rules = p.Entries.Rules
		if spec := p.Policy.Spec(); p.mode() != "" && !spec.IgnoresEgress() {
			rest.Policy = &Document{Egress: spec.Egress, EgressDefault: spec.EgressDefault}
		}
	}
	return rest.minus(e.Revoked)
}

// Replacing returns the edits by which a policy stands in for the other parts. If both leave egress open, the policy
// has lifted no list, so the first list of a container's networks still confines it.
func Replacing(others, own Part) Edits {
	return Edits{Part: own, Replaces: true, KeepsPorts: true, KeepsEgress: others.mode() == "" && own.mode() == ""}
}

// outlasting returns what `policy set` leaves of a part.
func (p Part) outlasting(withPorts bool) Part {
	rest := Part{Name: p.Name, Entries: allowlist.Set{Denials: p.Entries.Denials}}
	if withPorts {
		rest.Entries.HostPorts = p.Entries.HostPorts
		rest.Published = p.Published
	}
	return rest
}

// plus adds the entries and rules of another part.
func (p Part) plus(more Part) Part {
	p.Entries = p.Entries.Plus(more.Entries)
	p.Policy = p.Policy.plus(more.Policy)
	return p
}

func (p Part) minus(gone allowlist.Set) Part {
	if gone.IsZero() {
		return p
	}
	p.Entries = p.Entries.Minus(gone)
	if p.Policy != nil {
		rest := *p.Policy
		rest.Egress = allowlist.Subtract(rest.Egress, gone.Rules)
		p.Policy = &rest
	}
	return p
}
