package compiler

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// source is a NetworkPolicy or ClusterNetworkPolicy, converted to a common form.
type source struct {
	key      policy.Key
	object   corev1.ObjectReference // for Events
	tier     policy.Tier
	priority int32 // the lowest number comes first
	subject  selector
	rules    map[policy.Direction][]rule // without an entry, the policy does not affect this direction
	groups   map[string]selector         // groups in the rules
	pairs    int                         // of a peer and a named port; each is a group
	errs     []error                     // errors of rules that mknet cannot enforce as written
}

// peers is an element of a rule's peer list: a selector, prefixes or domain names.
type peers struct {
	selector selector
	cidrs    []netip.Prefix
	ranges   []policy.AddressRange // of an ipBlock with holes
	domains  []policy.Domain
}

func (p peers) addresses() []policy.AddressRange {
	all := slices.Clip(p.ranges)
	for _, cidr := range p.cidrs {
		all = append(all, policy.RangeOf(cidr))
	}
	return all
}

// addTo adds the addresses and names to a rule. Each family has its own lists, because releases
// without IPv6 read the stored rules.
func (p peers) addTo(r *policy.Rule) {
	for _, cidr := range p.cidrs {
		r.AddCIDR(cidr)
	}
	for _, one := range p.ranges {
		if one.First.Is4() {
			r.Ranges = append(r.Ranges, one)
		} else {
			r.Ranges6 = append(r.Ranges6, one)
		}
	}
	r.Domains = append(r.Domains, p.domains...)
}

// pods returns the selector for the peers that can have a named port.
func (p peers) pods() selector {
	if p.selector.objects != nil {
		return p.selector
	}
	return selector{namespaces: labels.Everything(), objects: labels.Everything(), within: p.addresses()}
}

var anyPeer = peers{cidrs: []netip.Prefix{endpoint.IPv4.Anywhere(), endpoint.IPv6.Anywhere()}}

// rule is a policy's rule. Pods provide the numbers of named ports.
type rule struct {
	policy.Rule // without ports
	ports       []port
	targets     map[string][]string // only for egress: groups of peers with a named port, by the port's name
}

// add adds a rule for a direction. Without ports it is for all protocols.
func (s *source) add(d policy.Direction, action policy.Action, to []peers, ports []port) {
	path := fmt.Sprintf("spec.%s[%d]", d, len(s.rules[d]))
	r := rule{Rule: policy.Rule{Action: action, Protocol: policy.AnyProtocol, Policy: s.key, Path: path}, ports: ports}
	if d == policy.Egress {
		r.targets = map[string][]string{}
	}
	named := func(p port) bool { return r.targets != nil && p.name != "" }
	names := slices.DeleteFunc(slices.Clone(ports), func(p port) bool { return !named(p) })
	plain := len(ports) == 0 || len(names) < len(ports)
	pairs := 0
	for _, peer := range to {
		pairs += len(names) * peer.pods().weight()
	}
	if s.pairs+pairs > maxSelectors {
		s.refuse(d, action, fmt.Errorf("with it the policy has %d pairs of a peer and a named port, at most %d fit",
			s.pairs+pairs, maxSelectors))
		return
	}
	s.pairs += pairs
	for _, peer := range to {
		if peer.selector.objects == nil {
			peer.addTo(&r.Rule)
		} else if plain {
			r.Groups = append(r.Groups, s.group(peer.selector))
		}
		for _, p := range names {
			if peer.selector.objects == nil && len(peer.cidrs)+len(peer.ranges) == 0 {
				continue
			}
			target := peer.pods()
			target.port = p.name
			r.targets[p.name] = append(r.targets[p.name], s.group(target))
		}
	}
	r.Groups = sorted(r.Groups)
	s.rules[d] = append(s.rules[d], r)
}

// refuse adds a safe rule instead of one that mknet cannot enforce: an "allow" allows
// nothing, and a "deny" denies everything.
func (s *source) refuse(d policy.Direction, action policy.Action, err error) {
	index := len(s.rules[d])
	effect := "allows nothing"
	if action == policy.Allow {
		s.add(d, action, nil, nil)
	} else {
		effect = "denies everything"
		s.add(d, policy.Deny, []peers{anyPeer}, nil)
	}
	s.errs = append(s.errs, fmt.Errorf("spec.%s[%d] %s: %w", d, index, effect, err))
}

func (s *source) group(sel selector) string {
	name := sel.String()
	s.groups[name] = sel
	return name
}

// parsePrefixes leaves out mapped addresses, which no packet has.
func parsePrefixes[S ~string](texts []S) (out []netip.Prefix, err error) {
	for _, text := range texts {
		p, bad := netip.ParsePrefix(string(text))
		if bad != nil {
			err = cmp.Or(err, bad)
		} else if !p.Addr().Is4In6() {
			out = append(out, p.Masked())
		}
	}
	return out, err
}

func sorted[S ~string](names []S) []S {
	slices.Sort(names)
	return slices.Compact(names)
}
