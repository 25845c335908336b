package lists

import (
	"cmp"
	"errors"
	"slices"

	"mknet/spec/policy"
)

// Document has the rules of a policy, which mknetd keeps as they are written. Its denials are entries of the list.
type Document policy.SecurityGroupSpec

// MarshalJSON writes a text that UnmarshalJSON accepts.
func (d Document) MarshalJSON() ([]byte, error) { return []byte(Text(d.Spec())), nil }

// UnmarshalJSON checks the rules.
func (d *Document) UnmarshalJSON(text []byte) error {
	own, err := policy.ParseOwn(text)
	if err != nil {
		return err
	}
	if len(own.Spec.Deny) > 0 {
		return errors.New(`the key deny does not work here: write a denial as the entry "!NAME" of the list`)
	}
	*d = Document(own.Spec)
	return nil
}

// Spec returns no rules for nil.
func (d *Document) Spec() policy.SecurityGroupSpec {
	if d == nil {
		return policy.SecurityGroupSpec{}
	}
	return policy.SecurityGroupSpec(*d)
}

func (d *Document) plus(more *Document) *Document {
	if d == nil || more == nil {
		return cmp.Or(d, more)
	}
	return &Document{
		Ingress:       slices.Concat(d.Ingress, more.Ingress),
		Egress:        slices.Concat(d.Egress, more.Egress),
		EgressDefault: cmp.Or(more.EgressDefault, d.EgressDefault),
	}
}

// rejecting returns the rules with the default of a list, unless they have one.
func (d *Document) rejecting() *Document { return (&Document{EgressDefault: policy.Reject}).plus(d) }

func isBlank(spec policy.SecurityGroupSpec) bool {
	return len(spec.Ingress)+len(spec.Egress) == 0 && spec.EgressDefault == ""
}

// OnlyDenies reports whether a policy has only the key deny. Such a policy is no SecurityGroup, so it leaves
// all other traffic as it is, also ingress.
func OnlyDenies(spec policy.SecurityGroupSpec) bool { return len(spec.Deny) > 0 && isBlank(spec) }

// OnlyDenies reports whether the part was read from a policy with only the key deny.
func (p Part) OnlyDenies() bool {
	return p.Policy != nil && isBlank(p.Policy.Spec()) && len(p.Entries.Denials) > 0 && !p.Entries.Allows()
}

// ErrOnlyDenies is the error if such a policy would replace a list or another policy.
var ErrOnlyDenies = errors.New("a policy with only the key deny would open all else: " +
	"add its denials to the list as deny entries, or add egressDefault")
