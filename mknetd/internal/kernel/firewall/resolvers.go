package firewall

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
)

// SetResolvers lets a child use the DNS resolvers of these versions of its record, and no others.
// It calls iptables only if a resolver gains its first child or loses its last.
func (f *Firewall) SetResolvers(ctx context.Context, versions ...endpoint.Endpoint) error {
	return f.inEach(func(f *Firewall) error {
		if err := f.lock(ctx); err != nil {
			return err
		}
		defer f.unlock()
		before := f.resolvers
		for _, ep := range versions {
			f.forgetResolvers(ep.Generation)
		}
		f.learnResolvers(versions...)
		if slices.Equal(before, f.resolvers) && !f.unclosed {
			return nil
		}
		err := f.update(ctx)
		f.unclosed = err != nil
		return err
	})
}

// resolversOf returns the servers that a child may ask. A guest with a NIC may still have those of
// its ADD, because its lease never ends.
func resolversOf(ep endpoint.Endpoint) []string {
	if ep.BaseDNS == nil {
		return ep.DNS.Nameservers
	}
	return slices.Concat(ep.DNS.Nameservers, ep.BaseDNS.Nameservers)
}

// learnResolvers remembers the children's DNS resolvers and returns true if one is new.
func (f *Firewall) learnResolvers(eps ...endpoint.Endpoint) bool {
	for _, ep := range eps {
		for _, s := range resolversOf(ep) {
			a, err := netip.ParseAddr(s)
			if err != nil || ep.Mode.IsPod() || !f.has(a) || !f.serves(ep) || a.Zone() != "" || a.IsLoopback() {
				continue
			}
			if f.dnsUsers[a] == nil {
				f.dnsUsers[a] = map[endpoint.Generation]bool{}
			}
			f.dnsUsers[a][ep.Generation] = true
		}
	}
	return f.listResolvers()
}

// forgetResolvers returns true if a resolver has no children left.
func (f *Firewall) forgetResolvers(gens ...endpoint.Generation) bool {
	for a, users := range f.dnsUsers {
		for _, g := range gens {
			delete(users, g)
		}
		if len(users) == 0 {
			delete(f.dnsUsers, a)
		}
	}
	return f.listResolvers()
}

func (f *Firewall) listResolvers() (changed bool) {
	now := slices.SortedFunc(maps.Keys(f.dnsUsers), netip.Addr.Compare)
	changed = !slices.Equal(now, f.resolvers)
	f.resolvers = now
	return changed
}

// resolverChains returns the shared chains that name resolvers.
func (f *Firewall) resolverChains() []chain {
	return []chain{{chainID{f.guard, "MKNET-NEW"}, f.newFlowRules()}, {chainID{f.guard, "MKNET-IN"}, f.toHostRules()}}
}

// resolverLines returns the lines that lead from earlier resolverChains to those of now. They
// delete by text, not by position, because another program may have changed a chain.
func (f *Firewall) resolverLines(before []chain) script {
	lines := script{}
	for i, c := range f.resolverChains() {
		for _, r := range before[i].rules {
			if !slices.Contains(c.rules, r) {
				lines.add(c.table, "-D "+c.chain+" "+r)
			}
		}
		for at, r := range c.rules {
			if !slices.Contains(before[i].rules, r) {
				lines.add(c.table, fmt.Sprintf("-I %s %d %s", c.chain, at+1, r))
			}
		}
	}
	return lines
}
