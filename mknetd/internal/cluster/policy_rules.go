package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// source is a NetworkPolicy or ClusterNetworkPolicy, converted to a common form.
type source struct {
	key      policy.Key
	object   corev1.ObjectReference // for Events
	created  time.Time
	tier     policy.Tier
	priority int32 // the lowest number comes first
	subject  selector
	rules    map[policy.Direction][]rule // without an entry, the policy does not affect this direction
	groups   map[string]selector         // groups in the rules
	pairs    int                         // of a peer and a named port; each is a group
	errs     []error                     // errors of rules that mknet cannot enforce as written
}

// selector selects pods or, without namespaces, nodes.
type selector struct {
	namespaces, objects labels.Selector
	within              []policy.AddressRange // if not nil: only pods with an address in one of these
	port                string                // if not empty: only pods with a port of this name
}

// String returns a unique text, which is the name of the selector's group.
func (s selector) String() string {
	text := fmt.Sprintf("nodes{%s}", s.objects)
	if s.namespaces != nil {
		text = fmt.Sprintf("{%s}{%s}", s.namespaces, s.objects)
	}
	if s.within != nil {
		names := make([]string, len(s.within))
		for i, r := range s.within {
			names[i] = rangeName(r)
		}
		switch list := fmt.Sprint(names); list {
		case "[0.0.0.0/0 ::/0]": // as in the rules that releases without IPv6 have stored
			text += "[0.0.0.0/0]"
		case "[0.0.0.0/0]":
			text += "[IPv4]"
		default:
			text += list
		}
	}
	if s.port != "" {
		text += ":" + s.port
	}
	if len(text) > 256 { // each member carries the name, and a tenant chooses its length
		text = fmt.Sprintf("%.128s...%x", text, sha256.Sum256([]byte(text)))
	}
	return text
}

// rangeName writes a range as a prefix if it is one, as in the rules that release 0.2 has stored.
func rangeName(r policy.AddressRange) string {
	for bits := range r.First.BitLen() + 1 {
		if p := netip.PrefixFrom(r.First, bits); policy.RangeOf(p) == r {
			return p.String()
		}
	}
	return r.First.String() + "-" + r.Last.String()
}

// port is a container's port, or the ports that a rule allows.
type port struct {
	name     string
	protocol policy.Protocol
	policy.PortRange
	// only is set if just this address of a pod on this node is a peer. Both addresses of such a
	// pod have the same groups, so the rule names the address.
	only netip.Addr
}

// numbered returns the group of the peers that use this number for the named port.
func (p port) numbered(group string) string {
	if p.only.IsValid() {
		group += "@" + p.only.String()
	}
	return fmt.Sprintf("%s=%s/%d", group, p.protocol, p.From)
}

// fits returns true if the rule's named port means this container port.
func (p port) fits(container port) bool {
	return p.name == container.name && (p.protocol == policy.AnyProtocol || p.protocol == container.protocol)
}

// allPorts is the range for a protocol without ports.
var allPorts = policy.PortRange{To: 65535}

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
		s.refuse(d, action, fmt.Errorf("the policy has more than %d pairs of a peer and a named port", maxSelectors))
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
	place, effect := len(s.rules[d]), "allows nothing"
	if action == policy.Allow {
		s.add(d, action, nil, nil)
	} else {
		effect = "denies everything"
		s.add(d, policy.Deny, []peers{anyPeer}, nil)
	}
	s.errs = append(s.errs, fmt.Errorf("spec.%s[%d] %s: %w", d, place, effect, err))
}

func (s *source) group(sel selector) string {
	name := sel.String()
	s.groups[name] = sel
	return name
}

// expand converts the rule for a pod with these ports. numbers returns the port numbers
// in a group, see share.
func (r *rule) expand(own []port, numbers func(group string) (kept, rest []port)) (out []policy.Rule) {
	add := func(protocol policy.Protocol, ports []policy.PortRange, to policy.Rule) {
		if one := r.Rule; len(to.CIDRs)+len(to.Ranges)+len(to.CIDRs6)+len(to.Ranges6)+len(to.Groups)+len(to.Domains) > 0 {
			one.Protocol, one.Ports, one.Groups, one.Domains = protocol, ports, to.Groups, to.Domains
			one.CIDRs, one.Ranges, one.CIDRs6, one.Ranges6 = to.CIDRs, to.Ranges, to.CIDRs6, to.Ranges6
			out = append(out, one)
		}
	}
	if len(r.ports) == 0 {
		add(policy.AnyProtocol, nil, r.Rule)
		return out
	}
	ranges, members := map[policy.Protocol][]policy.PortRange{}, map[port]policy.Rule{}
	var unlisted []string
	for _, p := range r.ports {
		if p.name == "" {
			ranges[p.protocol] = append(ranges[p.protocol], p.PortRange)
			continue
		}
		for _, o := range withName(own, p.name) {
			if r.targets == nil && p.fits(o) {
				ranges[o.protocol] = append(ranges[o.protocol], o.PortRange)
			}
		}
		for _, g := range r.targets[p.name] {
			kept, rest := numbers(g)
			for _, n := range rest {
				if p.fits(n) {
					unlisted = append(unlisted, n.numbered(g))
				}
			}
			for _, n := range slices.SortedFunc(slices.Values(kept), port.compare) {
				if !p.fits(n) {
					continue
				}
				number := port{name: n.name, protocol: n.protocol, PortRange: n.PortRange}
				to := members[number]
				if n.only.IsValid() {
					to.AddCIDR(single(n.only))
				} else {
					to.Groups = append(to.Groups, n.numbered(g))
				}
				members[number] = to
			}
		}
	}
	for _, protocol := range slices.Sorted(maps.Keys(ranges)) {
		ports := ranges[protocol]
		if slices.Contains(ports, allPorts) {
			ports = nil
		}
		add(protocol, ports, r.Rule)
	}
	for _, n := range slices.SortedFunc(maps.Keys(members), port.compare) {
		to := members[n]
		to.Groups = sorted(to.Groups)
		add(n.protocol, []policy.PortRange{n.PortRange}, to)
	}
	if len(unlisted) > 0 && r.Action != policy.Allow { // these peers must not escape the rule
		add(policy.AnyProtocol, nil, policy.Rule{Groups: sorted(unlisted)})
		out[len(out)-1].Action = policy.Deny
	}
	return out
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
