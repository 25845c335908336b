package firewall

import (
	"maps"
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
)

// learnResolvers remembers the children's DNS resolvers and returns true if one is new.
func (f *Firewall) learnResolvers(eps ...endpoint.Endpoint) bool {
	for _, ep := range eps {
		for _, s := range ep.DNS.Nameservers {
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
