package allowlist

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Rebase returns the policy for an endpoint whose base changes, with the operator's changes in own.
// It always loses what the base loses. It gains the base's new rules only if it has all the old ones,
// so that no network opens an endpoint that the operator has narrowed. Sites and neighbours count separately.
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
	sum.Egress = followEgress(mine, old, next)
	if !narrowed {
		sum = sum.Allowing(next.Egress...)
	}
	if KeepsNeighbours(own, before) {
		sum.Ingress = append(sum.Ingress, without(next, sum).Ingress...)
		sum = sum.Allowing(neighbours(next).Egress...)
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

// KeepsNeighbours reports whether own has all rules of base for siblings and published ports. Without a base
// all may enter, so every policy has narrowed that.
func KeepsNeighbours(own, base endpoint.Policy) bool {
	specs, err := parseAll(own, base)
	if err != nil || base == "" {
		return false
	}
	lacking := without(neighbours(specs[1]), specs[0])
	return len(lacking.Ingress)+len(lacking.Egress) == 0
}

// neighbours returns the ingress of a base, and its egress to the peers that may enter by any protocol.
func neighbours(base policy.SecurityGroupSpec) policy.SecurityGroupSpec {
	var siblings policy.SecurityGroupSpec
	for _, rule := range base.Ingress {
		if rule.Protocol == policy.AnyProtocol {
			siblings.Egress = append(siblings.Egress, policy.GroupEgress{To: rule.From, Protocol: rule.Protocol})
		}
	}
	return policy.SecurityGroupSpec{Ingress: base.Ingress, Egress: without(base, without(base, siblings)).Egress}
}

// followEgress returns the egress of mine, without the ports that it has from old and that next lacks.
// If a hosts file has given a name another address, the name keeps its ports there.
func followEgress(mine, old, next policy.SecurityGroupSpec) []policy.GroupEgress {
	inOld := bySite(old)
	inNext := bySite(next)
	var kept policy.SecurityGroupSpec
	var parts []policy.GroupEgress
	for _, rule := range mine.Egress {
		var whole []policy.Peer
		for _, g := range Grants(rule) {
			inherited := commonPorts(g.Ports, portsOf(g.Peer, inOld[g.site()]))
			lost := subtractPorts(inherited, portsOf(g.Peer, inNext[g.site()]))
			if len(lost) == 0 {
				whole = append(whole, g.Peer)
				continue
			}
			parts = append(parts, g.only(subtractPorts(g.Ports, lost))...)
			for _, moved := range inNext[g.site()] {
				if moved.Peer.Address != g.Peer.Address {
					parts = append(parts, moved.only(commonPorts(lost, moved.Ports))...)
				}
			}
		}
		if len(rule.To) > 0 {
			rule.To = whole
		}
		if len(whole) > 0 {
			kept.Egress = append(kept.Egress, rule)
		}
	}
	return kept.Allowing(parts...).Egress
}

// site is a peer and a protocol, without the way in which a name resolves.
type site struct {
	domain   string
	network  netip.Prefix
	protocol policy.Protocol
}

func (g Grant) site() site { return site{g.Peer.Domain, g.Peer.CIDR, g.Protocol} }

func bySite(s policy.SecurityGroupSpec) map[site][]Grant {
	all := map[site][]Grant{}
	for _, g := range Grants(s.Egress...) {
		if g.isNamed() {
			all[g.site()] = append(all[g.site()], g)
		}
	}
	return all
}

func portsOf(peer policy.Peer, grants []Grant) (ports []policy.PortRange) {
	for _, g := range grants {
		if g.Peer == peer {
			ports = append(ports, g.Ports...)
		}
	}
	return ports
}

func commonPorts(a, b []policy.PortRange) []policy.PortRange {
	return subtractPorts(a, subtractPorts(a, b))
}

// only returns a rule for these ports of the grant, or none if there are no ports.
func (g Grant) only(ports []policy.PortRange) []policy.GroupEgress {
	if len(ports) == 0 {
		return nil
	}
	rule := policy.GroupEgress{To: []policy.Peer{g.Peer}, Protocol: g.Protocol}
	if g.hasPorts() {
		rule.Ports = ports
	}
	return []policy.GroupEgress{rule}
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
