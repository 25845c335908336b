package wanted

import (
	"slices"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

// Bequest is the list of an enforced network. It keeps a later network of the same name from starting open.
type Bequest struct {
	lists.Edits
	// Heirs has the keys of the networks that get all entries. Only store.Migrate names any.
	Heirs []string `json:"heirs,omitzero"`
}

// Bequest returns the network's list, if its options alone could leave a later network open.
func (n NamedNetwork) Bequest() (_ Bequest, needed bool) {
	mayReopen := ModeOf(n.Original) != api.ListEnforce || n.Net.ListFile != "" // a file can get lost
	l, _ := n.List()
	whole := lists.Edits{Part: lists.Part{Mode: api.ListEnforce, Entries: l.Held()}, Replaces: true}
	return Bequest{Edits: whole, Heirs: []string{}}, mayReopen && ModeOf(n.Options) == api.ListEnforce
}

// Inheriting returns the network as an enforced one with the earlier denials. It gets the allowed entries only if it
// would learn them again. Any other network may belong to another job.
func (n NamedNetwork) Inheriting(b Bequest) NamedNetwork {
	n.Edits = b.Edits
	if ModeOf(n.Original) != api.ListLearn && !slices.Contains(b.Heirs, n.Key) {
		n.Edits = lists.Edits{Part: lists.Part{Mode: api.ListEnforce, Entries: allowlist.Set{Denials: b.Entries.Denials}}}
		if own, _ := n.List(); n.Net.ListFile == "" { // an entry of its options may have been revoked
			n.Edits.Revoked = own.Entries.Minus(own.Entries.CoveredBy(b.Entries))
			n.Edits.Revoked.Denials = nil
		}
	}
	l, _ := n.List()
	n.Options = optionsOf(l)
	return n
}
