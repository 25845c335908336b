package allowlist

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Rebase returns the policy for an endpoint whose base changes, with the operator's changes in own.
// It always loses what the base loses. It gains the base's new rules only if it has all the old ones,
// so that no network opens an endpoint that the operator has narrowed.
func Rebase(own, before, after endpoint.Policy) (endpoint.Policy, error) {
	if own == before {
		return after, nil
	} else if before == after {
		return own, nil
	}
	specs, err := parseAll(own, before, after)
	if err != nil {
		return "", err
	}
	mine, old, next := specs[0], specs[1], specs[2]
	narrowed := isNarrower(mine, old)
	if !narrowed && after == "" {
		return "", nil
	}
	sum := without(mine, without(old, next))
	if !narrowed {
		sum.Ingress = append(sum.Ingress, without(next, sum).Ingress...)
		sum = sum.Allowing(next.Egress...)
	}
	// Without its last egress rule, a policy with the usual default would allow all.
	emptied := AllowsAll(sum) && !AllowsAll(mine)
	switch {
	case !narrowed && next.EgressDefault == policy.Audit:
		sum.EgressDefault = policy.Audit
	case emptied, passesAll(old) && !passesAll(next):
		sum.EgressDefault = policy.Reject
	}
	text, err := json.Marshal(sum)
	return endpoint.Policy(text), err
}

// KeepRevoked returns the value of Rebase's before after a second change of the operator. It adds the
// rules that the first change has taken away, because their network may be disconnected now.
func KeepRevoked(firstOwn, firstBase, own, base endpoint.Policy) endpoint.Policy {
	specs, err := parseAll(firstOwn, firstBase, own, base)
	if err != nil || base == "" {
		return base
	}
	revoked := without(without(specs[1], specs[0]), specs[2])
	text, err := json.Marshal(specs[3].Allowing(revoked.Egress...))
	if _, tooLong := policy.ParseOwn(text); err != nil || tooLong != nil {
		return base
	}
	return endpoint.Policy(text)
}

func parseAll(texts ...endpoint.Policy) (specs []policy.SecurityGroupSpec, _ error) {
	for _, text := range texts {
		group, err := policy.ParseOwn([]byte(cmp.Or(text, "{}")))
		if err != nil {
			return nil, err
		}
		specs = append(specs, group.Spec)
	}
	return specs, nil
}

func passesAll(s policy.SecurityGroupSpec) bool {
	return AllowsAll(s) || s.EgressDefault == policy.Audit
}

// isNarrower reports whether own lacks something that base allows.
func isNarrower(own, base policy.SecurityGroupSpec) bool {
	lacking := without(base, own)
	return len(lacking.Ingress)+len(lacking.Egress) > 0 || (passesAll(base) && !passesAll(own))
}

// without removes the peers that other has with the same direction, protocol and ports.
func without(s, other policy.SecurityGroupSpec) policy.SecurityGroupSpec {
	known := map[string]bool{}
	dropPeers(other, func(key string) bool { known[key] = true; return true })
	return dropPeers(s, func(key string) bool { return known[key] })
}

// dropPeers also drops a rule that loses its last peer, because it would then match all peers.
func dropPeers(s policy.SecurityGroupSpec, drop func(key string) bool) policy.SecurityGroupSpec {
	remains := func(peers *[]policy.Peer, rule ...any) bool {
		forAll := len(*peers) == 0
		*peers = slices.DeleteFunc(slices.Clone(*peers), func(p policy.Peer) bool { return drop(fmt.Sprint(rule, p)) })
		return forAll || len(*peers) > 0
	}
	rest := policy.SecurityGroupSpec{EgressDefault: s.EgressDefault}
	for _, r := range s.Ingress {
		if remains(&r.From, policy.Ingress, r.Protocol, r.Ports) {
			rest.Ingress = append(rest.Ingress, r)
		}
	}
	for _, r := range s.Egress {
		if remains(&r.To, policy.Egress, r.Protocol, r.Ports) {
			rest.Egress = append(rest.Egress, r)
		}
	}
	return rest
}
