package compiler

import (
	"maps"
	"net/netip"
	"slices"

	"mknet/spec/policy"
)

// expand converts the rule for a pod with these ports. shareOf returns the port numbers in a group.
func (r *rule) expand(own []port, shareOf func(group string) portShare) []policy.Rule {
	return append(r.forOwnNumbers(own), r.forPeersNumbers(shareOf)...)
}

// forOwnNumbers covers the ports that the policy or the pod itself gives a number: one rule for each protocol.
func (r *rule) forOwnNumbers(own []port) (out []policy.Rule) {
	peerCount := len(r.CIDRs) + len(r.Ranges) + len(r.CIDRs6) + len(r.Ranges6) + len(r.Groups) + len(r.Domains)
	if peerCount == 0 {
		return nil
	}
	if len(r.ports) == 0 {
		return []policy.Rule{r.Rule}
	}
	ingress := r.targets == nil
	ranges := map[policy.Protocol][]policy.PortRange{}
	for _, p := range r.ports {
		if p.name == "" {
			ranges[p.protocol] = append(ranges[p.protocol], p.PortRange)
			continue
		}
		for _, o := range withName(own, p.name) {
			if ingress && p.fits(o) {
				ranges[o.protocol] = append(ranges[o.protocol], o.PortRange)
			}
		}
	}
	for _, protocol := range slices.Sorted(maps.Keys(ranges)) {
		one := r.Rule
		one.Protocol = protocol
		if !slices.Contains(ranges[protocol], allPorts) {
			one.Ports = ranges[protocol]
		}
		out = append(out, one)
	}
	return out
}

// forPeersNumbers covers the named ports of an egress rule: one rule for each number that peers use.
func (r *rule) forPeersNumbers(shareOf func(group string) portShare) (out []policy.Rule) {
	byNumber := map[port]*policy.Rule{}
	var withoutRule []string
	for _, p := range r.ports {
		for _, g := range r.targets[p.name] {
			share := shareOf(g)
			for _, n := range share.rest {
				if p.fits(n) {
					withoutRule = append(withoutRule, n.numbered(g))
				}
			}
			for _, n := range slices.SortedFunc(slices.Values(share.kept), port.compare) {
				if p.fits(n) {
					r.addPeers(byNumber, g, n)
				}
			}
		}
	}
	for _, n := range slices.SortedFunc(maps.Keys(byNumber), port.compare) {
		one := *byNumber[n]
		one.Groups = sorted(one.Groups)
		out = append(out, one)
	}
	if len(withoutRule) > 0 && r.Action != policy.Allow { // these peers must not escape the rule
		out = append(out, policy.Rule{
			Policy: r.Policy, Path: r.Path,
			Action: policy.Deny, Protocol: policy.AnyProtocol, Groups: sorted(withoutRule),
		})
	}
	return out
}

// addPeers adds the members of a group that use the number of n to the rule for that number.
func (r *rule) addPeers(byNumber map[port]*policy.Rule, group string, n port) {
	number := port{name: n.name, protocol: n.protocol, PortRange: n.PortRange}
	to := byNumber[number]
	if to == nil {
		to = &policy.Rule{
			Policy: r.Policy, Path: r.Path,
			Action: r.Action, Protocol: n.protocol, Ports: []policy.PortRange{n.PortRange},
		}
		byNumber[number] = to
	}
	if n.only.IsValid() {
		to.AddCIDR(netip.PrefixFrom(n.only, n.only.BitLen()))
	} else {
		to.Groups = append(to.Groups, n.numbered(group))
	}
}
