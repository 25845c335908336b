// Package targets finds the addresses behind a request to the company's proxy, so that the eBPF programs can evaluate
// them as those of a direct connection. The HTTP relay and trace use it, and the DNS proxy's worker does the lookups.
package targets

import (
	"cmp"
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/datapath/listed"
)

// Finder serves one endpoint.
type Finder struct {
	Rules  func(name string) (listed.Reply, error)
	LookUp func(host string) (Site, error)
}

// Target is a request with its addresses.
type Target struct {
	listed.Request
	aliases []string
}

// Find returns the target of a request. If the endpoint could not resolve the name itself, Find sends no query, and
// the programs will refuse the target.
func (f Finder) Find(q listed.Request) (Target, error) {
	own, err := f.Rules(q.Name)
	if err != nil {
		return Target{}, err
	}
	// The proxy would not use the address that a rule gives a name.
	mayResolve := !own.NoDNS && !own.HasAddress() && (own.InGroups || !own.Filtered)
	if q.Name != "" && !mayResolve {
		return refused(q), nil
	}
	site, err := f.LookUp(cmp.Or(q.Name, q.Server.String()))
	if err != nil {
		return Target{}, err
	}
	q.Addresses = site.Addresses
	if !own.DualStack {
		q.Addresses = forIPv4(site.Addresses)
	}
	if len(q.Addresses) > listed.MaxAddresses {
		return Target{}, fmt.Errorf("it has more than %d addresses", listed.MaxAddresses)
	}
	return f.CheckAliases(Target{q, site.Aliases})
}

// CheckAliases returns t, or a refused target for the first CNAME that the rules deny now.
func (f Finder) CheckAliases(t Target) (Target, error) {
	for _, alias := range t.aliases {
		target, err := f.Rules(alias)
		if err != nil {
			return Target{}, err
		}
		if !target.Denied {
			continue
		}
		if own, err := f.Rules(t.Name); err != nil || target.Overrules(own) {
			t.Name = alias
			return refused(t.Request), err
		}
	}
	return t, nil
}

func refused(q listed.Request) Target {
	q.Addresses = []listed.Address{{Flags: listed.Refused}}
	return Target{Request: q}
}

// forIPv4 leaves out the IPv6 addresses, which the programs cannot evaluate for an endpoint without IPv6. The proxy
// may still choose one, so an IPv4 address must have all its restrictions.
func forIPv4(all []listed.Address) []listed.Address {
	four := slices.DeleteFunc(slices.Clone(all), func(a listed.Address) bool { return a.Addr.Is6() })
	for _, a := range all {
		standsIn := func(other listed.Address) bool { return a.Flags&^other.Flags == 0 }
		if !slices.ContainsFunc(four, standsIn) {
			return []listed.Address{{Flags: a.Flags | listed.Refused}}
		}
	}
	return four
}
