package lists

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// HostEnv has the facts about the host that rights depend on.
type HostEnv struct {
	Hosts   *allowlist.Hosts // the host's /etc/hosts
	Gateway netip.Addr       // of a child, if its job relays ports there
}

// Rights are the meaning of a list.
type Rights struct {
	Mode     string // empty: the policy leaves egress open
	Spec     policy.SecurityGroupSpec
	Denials  allowlist.Denials // they win over Spec, and over each SecurityGroup
	Ports    api.LocalPorts    // that a relay must open
	Warnings []string

	written allowlist.Denials // as the list has them
	noGroup bool              // only the denials count
}

// AllowsAll reports whether a mode lets the workload reach every site that is not denied.
func AllowsAll(mode string) bool { return mode == api.ListLearn || mode == api.ListAudit }

// Compile returns the rights of a list. They depend neither on the order of its entries, nor on its history.
func Compile(l List, host HostEnv) Rights {
	sum := l.sum()
	r := Rights{Mode: sum.mode(), Denials: sum.Entries.Denials, Ports: sum.ports(), written: sum.Entries.Denials}
	extra := allowlist.NewHosts(l.Container.Hosts)
	if r.Mode == "" {
		r.denyAddresses(extra)
		r.denyAddresses(host.Hosts)
	}
	if l.AddsToNothing() {
		r.noGroup = true
		return r
	}
	r.Spec = l.withNeighbours(sum.Policy.Spec())
	switch {
	case AllowsAll(r.Mode):
		r.Spec.EgressDefault = policy.Audit
	case sum.Mode == api.ListEnforce && r.Spec.EgressDefault != policy.Deny:
		r.Spec.EgressDefault = policy.Reject
	}
	entries := sum.Entries.Rules
	if r.Mode == api.ListLearn {
		entries = append(entries, allowlist.EveryName()...)
	}
	// The warnings about --add-host are about names that DNS resolves.
	r.Spec.Egress, _ = allowlist.WithHosts(r.Spec.Egress, extra, nil)
	entries, _ = allowlist.WithHosts(allowlist.Joined(entries), extra, r.Spec.Egress)
	entries, warnings := allowlist.WithHosts(entries, host.Hosts, r.Spec.Egress)
	r.Warnings = append(r.Warnings, warnings...)
	r.Spec = r.Spec.Allowing(entries...)
	if sum.Mode == api.ListAudit {
		r.Spec = allowlist.WithLookups(allowlist.WithLookups(r.Spec, extra), host.Hosts)
	}
	if host.Gateway.IsValid() {
		r.Spec = withRelay(r.Spec, r.Ports, host.Gateway)
	}
	if host.Gateway.IsValid() && len(r.Ports.Localhost) > 0 { // it stands for localhost, and not for its own address
		r.Denials = r.Denials.Around(host.Gateway)
	}
	return r
}

// denyAddresses closes the addresses that a hosts file has for denied names.
func (r *Rights) denyAddresses(hosts *allowlist.Hosts) {
	more, warnings := r.written.InHosts(hosts)
	r.Denials = slices.Concat(r.Denials, more)
	r.Warnings = append(r.Warnings, warnings...)
}

// CheckLimits returns an error if no record could have the rights.
func (r Rights) CheckLimits() error {
	if size := max(len(Text(r.Spec)), len(r.DenialText())); size > endpoint.MaxPolicyBytes {
		return fmt.Errorf("the list is too long: its policy has %d bytes as JSON, at most %d fit", size, endpoint.MaxPolicyBytes)
	}
	all := policy.SecurityGroupSpec{Egress: slices.Concat(r.Spec.Egress, r.Denials.Rules())}
	if over := policy.Own(all).Rules(policy.Egress).Over(); over != nil {
		return fmt.Errorf("the list is too long: it %s", strings.Join(over, "; it "))
	}
	return nil
}

// sum adds up all parts.
func (l List) sum() Part {
	var sum Part
	for _, p := range l.parts() {
		sum.Mode = cmp.Or(p.Mode, sum.Mode)
		sum = sum.plus(p)
		if p.Published != nil {
			sum.Published = p.Published
		}
	}
	if l.AddsToNothing() {
		sum.Entries.Rules = nil
	}
	networkLearns := l.Mode == api.ListLearn && l.Container.Neighbours != nil
	if networkLearns && sum.Mode == "" && sum.mode() == api.ListAudit { // else it would learn no server names here
		sum.Mode = api.ListLearn
	}
	return sum
}

// AddsToNothing is true without a list, also if an operator has added entries to one that is gone. That follows the
// restart of a container that has left its network. The entries count again with the next list. Denials need no list.
func (l List) AddsToNothing() bool {
	confines := func(p Part) bool { return p.Mode != "" || p.Policy != nil || p.Entries.Allows() || p.Published != nil }
	hasBase := confines(l.Part) || slices.ContainsFunc(l.Networks, confines)
	return !hasBase && l.Operator.Mode == "" && l.Operator.Policy == nil && !l.Operator.Replaces
}

func (l List) withNeighbours(spec policy.SecurityGroupSpec) policy.SecurityGroupSpec {
	neighbours := Part{Policy: l.Container.Neighbours}.minus(l.Operator.Revoked)
	if !l.Operator.hasNeighbours() {
		if !l.Operator.KeepsEgress {
			return spec
		}
		neighbours.Policy = &Document{Egress: neighbours.Policy.Spec().Egress}
	}
	return neighbours.Policy.plus((*Document)(&spec)).Spec()
}

// mode returns the mode of a sum. If no part has one, the policy decides.
func (p Part) mode() string {
	spec := p.Policy.Spec()
	switch {
	case p.Mode != "":
		return p.Mode
	case spec.EgressDefault == policy.Audit:
		return api.ListAudit
	case len(spec.Egress)+len(p.Entries.Rules) == 0 && cmp.Or(spec.EgressDefault, policy.Allow) == policy.Allow:
		return ""
	}
	return api.ListEnforce
}

func (p Part) ports() api.LocalPorts {
	open := slices.DeleteFunc(slices.Clone(p.Entries.HostPorts), p.Entries.Denials.HasHostPort)
	return api.LocalPorts{Localhost: open, Published: p.Published}
}

// ActiveMode returns the Mode of Compile.
func (l List) ActiveMode() string { return l.sum().mode() }

// Ports returns those of Compile.
func (l List) Ports() api.LocalPorts { return l.sum().ports() }
