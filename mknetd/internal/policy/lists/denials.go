package lists

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// The text of a policy has its denials, so that a copy gives equal rights. People read and write the key deny.
// A record spells a denied name as spec/api.md promises, if it can: as a rule that gives the name deadAddress.

// deadAddress belongs to no machine (RFC 6666).
var deadAddress = netip.MustParseAddr("100::1")

// PolicyText returns the Policy of a record.
func (r Rights) PolicyText() endpoint.Policy {
	var dead []policy.GroupEgress
	var others allowlist.Denials
	for _, denial := range r.written {
		isWholeName := denial.Peer.Domain != "" && denial.Peer.Domain != "localhost" && denial.Protocol == policy.AnyProtocol
		if isWholeName && r.Mode != "" { // a first rule would close all else
			lookup := allowlist.Lookup(denial.Peer.Domain)
			lookup.Peer.Address = deadAddress
			dead = append(dead, lookup.Rule())
		} else {
			others = append(others, denial)
		}
	}
	r.Spec.Egress = slices.Concat(r.Spec.Egress, allowlist.Joined(dead))
	r.Spec.Deny = others.Entries()
	if r.noGroup && len(others) == 0 {
		return ""
	}
	if !r.noGroup && isBlank(r.Spec) { // it closes ingress, so it must not look like no policy
		r.Spec.EgressDefault = policy.Allow
	}
	return ExplicitText(r.Spec)
}

// CutDeniedNames takes the names with deadAddress out of a policy.
func CutDeniedNames(spec policy.SecurityGroupSpec) (rest policy.SecurityGroupSpec, names allowlist.Denials) {
	isDead := func(p policy.Peer) bool { return p.Address == deadAddress }
	rest = spec
	rest.Egress = nil
	for _, rule := range spec.Egress {
		for _, peer := range rule.To {
			if isDead(peer) {
				names = append(names, allowlist.DenialOf(peer.Domain))
			}
		}
		if alive := slices.DeleteFunc(slices.Clone(rule.To), isDead); len(alive) > 0 || len(rule.To) == 0 {
			rule.To = alive
			rest.Egress = append(rest.Egress, rule)
		}
	}
	if len(names) > 0 && len(rest.Egress) == 0 && cmp.Or(rest.EgressDefault, policy.Allow) == policy.Allow {
		rest.EgressDefault = policy.Deny // as with these rules
	}
	return rest, names
}

// readPolicy returns the rules and the denials of a stored policy.
func readPolicy(text []byte) (Part, error) { return partOfGroup(policy.ParseOwn(text)) }

// readNewPolicy is readPolicy for a user's input.
func readNewPolicy(text []byte) (Part, error) { return partOfGroup(policy.ReviewOwn(text)) }

func partOfGroup(own *policy.SecurityGroup, err error) (Part, error) {
	if err != nil {
		return Part{}, err
	}
	denied, err := allowlist.Parse(allowlist.Options{Deny: true}, own.Spec.Deny...)
	if err != nil {
		return Part{}, fmt.Errorf("deny: %w", err)
	}
	rules, names := CutDeniedNames(own.Spec)
	rules.Deny = nil
	return Part{Entries: denied.Plus(allowlist.Set{Denials: names}), Policy: (*Document)(&rules)}, nil
}
