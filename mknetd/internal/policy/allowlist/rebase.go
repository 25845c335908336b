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
	var specs [3]policy.SecurityGroupSpec
	for i, text := range []endpoint.Policy{own, before, after} {
		group, err := policy.ParseOwn([]byte(cmp.Or(text, "{}")))
		if err != nil {
			return "", err
		}
		specs[i] = group.Spec
	}
	mine, old, next := specs[0], specs[1], specs[2]
	sum := without(mine, without(old, next))
	if lacking := without(old, mine); len(lacking.Ingress)+len(lacking.Egress) == 0 {
		if after == "" {
			return "", nil
		}
		sum.Ingress = append(sum.Ingress, without(next, sum).Ingress...)
		sum = sum.Allowing(next.Egress...)
	}
	// Without its last egress rule, a policy with the usual default would allow all.
	emptied := len(sum.Egress) == 0 && len(mine.Egress) > 0 && cmp.Or(sum.EgressDefault, policy.Allow) == policy.Allow
	if emptied || before == "" {
		sum.EgressDefault = policy.Reject
	}
	text, err := json.Marshal(sum)
	return endpoint.Policy(text), err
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
