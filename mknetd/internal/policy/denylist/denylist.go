// Package denylist keeps the entries of `mknetd run --deny` closed. An endpoint's own policy has no
// rule that denies. So an entry must be closed already, or be a name that can get a dead address.
package denylist

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/policy"
)

// Nowhere is the `address` of a denied name that a wildcard or audit would open. No machine has it
// (RFC 6666). No query for the name leaves the host, and the resolver replies without an address.
var Nowhere = netip.MustParseAddr("100::1")

// List has denied entries. Its zero value has none.
type List struct {
	names     []string             // patterns that are denied on all ports
	services  []policy.GroupEgress // the other entries, each with one peer
	hostPorts []uint16
}

// Parse reads the entries of a list. A name or address without a port stands for all its ports.
func Parse(texts ...string) (List, error) {
	parsed, err := allowlist.Parse(allowlist.Options{Host: true, Private: true, Idle: true}, texts...)
	if err != nil {
		return List{}, err
	}
	l := List{hostPorts: parsed.HostPorts}
	for _, rule := range parsed.Rules {
		hasUsualPort := slices.Equal(rule.Ports, []policy.PortRange{{From: 443, To: 443}})
		switch {
		case hasUsualPort && rule.Protocol == policy.TLS:
			l.names = append(l.names, rule.To[0].Domain)
		case hasUsualPort && rule.Protocol == policy.TCP && rule.To[0].CIDR.IsValid():
			l.services = append(l.services, policy.GroupEgress{To: rule.To, Protocol: policy.AnyProtocol})
		default:
			rule.Protocol = transport(rule.Protocol)
			l.services = append(l.services, rule)
		}
	}
	l.services = slices.DeleteFunc(l.services, func(r policy.GroupEgress) bool { return l.HasName(r.To[0].Domain) })
	return l, nil
}

// ParseNames is Parse for a caller that has no summary in which other entries could hide a denial.
func ParseNames(texts ...string) (List, error) {
	if len(texts) == 0 {
		return List{}, nil
	}
	l, err := Parse(texts...)
	if len(l.services)+len(l.hostPorts) > 0 {
		return List{}, errors.New("only a name without a port can be an exception")
	}
	return l, err
}

// Overrule adds the rules of an allowlist.List to a policy, except for the denied names.
func (l List) Overrule(spec policy.SecurityGroupSpec, rules []policy.GroupEgress) (policy.SecurityGroupSpec, error) {
	isDenied := func(r policy.GroupEgress) bool { return l.HasName(r.To[0].Domain) }
	spec = spec.Allowing(slices.DeleteFunc(slices.Clone(rules), isDenied)...)
	if len(l.names) == 0 || !policy.Own(spec).Rules(policy.Egress).NeedsResolver() { // it allows no name
		return spec, nil
	}
	return l.CloseNames(spec)
}

// In returns the names that CloseNames has closed in a policy.
func In(spec policy.SecurityGroupSpec) List {
	var l List
	for _, g := range allowlist.Grants(spec.Egress...) {
		if g.Peer.Address == Nowhere {
			l.names = append(l.names, g.Peer.Domain)
		}
	}
	return l
}

// HasName reports whether a name is denied on all ports.
func (l List) HasName(name string) bool {
	return slices.ContainsFunc(l.names, func(pattern string) bool { return includes(pattern, name) })
}

// Has reports whether the list denies a need.
func (l List) Has(n allowlist.Need) bool { return l.HasName(n.Peer.Domain) || n.MetBy(l.services) }

// HasHostPort reports whether a port of localhost is denied.
func (l List) HasHostPort(port uint16) bool { return slices.Contains(l.hostPorts, port) }

// CheckHostPorts returns an error if one of the allowed ports of localhost is denied.
func (l List) CheckHostPorts(allowed []uint16) error {
	if i := slices.IndexFunc(allowed, l.HasHostPort); i >= 0 {
		return fmt.Errorf("localhost:%d is also allowed: remove one of the two", allowed[i])
	}
	return nil
}

// CheckServices returns an error if the policy may open an entry with a port or an address.
func (l List) CheckServices(spec policy.SecurityGroupSpec) error {
	for _, denied := range l.services {
		if err := checkService(spec, denied); err != nil {
			return fmt.Errorf("%s: %w", describe(denied.To[0]), err)
		}
	}
	return nil
}

// CloseNames returns a policy under which no denied name leads to its site, or says why there is none.
func (l List) CloseNames(spec policy.SecurityGroupSpec) (policy.SecurityGroupSpec, error) {
	var dead []policy.GroupEgress
	filtered := policy.Own(spec).Rules(policy.Egress).NeedsResolver()
	for _, name := range l.names {
		if !filtered {
			return spec, fmt.Errorf("%s: mknet sees no lookups under this policy, because it allows no name", name)
		}
		open, err := opensName(spec, name)
		if err != nil {
			return spec, fmt.Errorf("%s: %w", name, err)
		}
		if open {
			dead = append(dead, policy.GroupEgress{
				To:       []policy.Peer{{Domain: name, Address: Nowhere}},
				Protocol: policy.UDP,
				Ports:    []policy.PortRange{{From: 53, To: 53}},
			})
		}
	}
	return spec.Allowing(dead...), nil
}

// opensName reports whether the policy lets a name of the pattern resolve. A rule that the pattern
// would cancel is an error, because the user may have meant either.
func opensName(spec policy.SecurityGroupSpec, pattern string) (bool, error) {
	open := spec.EgressDefault == policy.Audit
	for _, rule := range spec.Egress {
		for _, peer := range rule.To {
			wider := includes(peer.Domain, pattern)
			if includes(pattern, peer.Domain) || (wider && peer.Address.IsValid()) {
				return false, fmt.Errorf("%s is also allowed: remove one of the two", peer.Domain)
			}
			open = open || wider
		}
	}
	return open, nil
}

func checkService(spec policy.SecurityGroupSpec, denied policy.GroupEgress) error {
	const limit = "only a name without a port can be an exception"
	if spec.EgressDefault == policy.Audit || (spec.EgressDefault == policy.Allow && len(spec.Egress) == 0) {
		return errors.New("this run allows all, and " + limit)
	}
	for _, rule := range spec.Egress {
		if !sharePort(rule, denied) {
			continue
		}
		if len(rule.To) == 0 {
			return errors.New("a rule opens this port of all addresses, and " + limit)
		}
		for _, peer := range rule.To {
			if mayOpen(peer, denied.To[0]) {
				return fmt.Errorf("the entry %s may open it, and %s", describe(peer), limit)
			}
		}
	}
	return nil
}

func mayOpen(allowed, denied policy.Peer) bool {
	switch {
	case allowed.Domain != "" && denied.Domain != "":
		return includes(allowed.Domain, denied.Domain) || includes(denied.Domain, allowed.Domain)
	case allowed.Domain != "": // the name's owner chooses its addresses
		a := denied.CIDR.Addr()
		private := denied.CIDR.IsSingleIP() && (a.IsPrivate() || a.IsLinkLocalUnicast())
		return allowed.Private || !private
	case allowed.CIDR.IsValid() && denied.CIDR.IsValid():
		return allowed.CIDR.Overlaps(denied.CIDR)
	}
	return true
}

func sharePort(rule, denied policy.GroupEgress) bool {
	hasAll := rule.Protocol == policy.AnyProtocol || denied.Protocol == policy.AnyProtocol
	if !hasAll && transport(rule.Protocol) != denied.Protocol {
		return false
	}
	if len(rule.Ports) == 0 || len(denied.Ports) == 0 {
		return true
	}
	closed := denied.Ports[0]
	return slices.ContainsFunc(rule.Ports, func(p policy.PortRange) bool {
		return p.From <= closed.To && closed.From <= p.To
	})
}

func transport(p policy.Protocol) policy.Protocol {
	if p == policy.TLS {
		return policy.TCP
	}
	return p
}

// includes reports whether a pattern matches all names that another one does.
func includes(pattern, other string) bool { return other != "" && policy.MatchDomain(pattern, other) }

func describe(p policy.Peer) string {
	if p.Group != nil {
		return p.Group.Name
	}
	return cmp.Or(p.Domain, p.CIDR.String())
}
