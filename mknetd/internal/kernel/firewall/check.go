package firewall

import (
	"context"
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// Faults has the faults of each endpoint whose rules are wrong.
type Faults map[endpoint.Generation][]endpoint.Fault

// IsFault reports whether a fault is about rules of iptables or ip6tables.
func IsFault(f endpoint.Fault) bool {
	return f.Kind == dialects[endpoint.IPv4].command || f.Kind == dialects[endpoint.IPv6].command
}

// soundRules are the endpoints whose rules were right in a generation of nf_tables. Reading
// the rules of a full node takes about a second of CPU.
type soundRules struct {
	generation uint32 // 0: unknown, as always with legacy iptables
	of         map[endpoint.Generation]bool
	audited    bool // there were no other rules
}

// unverifiedLocked returns the children whose rules may have changed since their last check.
func (f *Firewall) unverifiedLocked(all []endpoint.Endpoint) (eps []endpoint.Endpoint) {
	var now uint32
	if !f.legacy {
		now, _ = nft.Generation() // after an error, read all rules
	}
	if now == 0 || now != f.sound.generation {
		f.sound = soundRules{generation: now, of: map[endpoint.Generation]bool{}}
	}
	for _, ep := range all {
		if !ep.Mode.IsPod() && f.serves(ep) && !f.sound.of[ep.Generation] {
			eps = append(eps, ep)
		}
	}
	return eps
}

// Check compares the endpoints' rules with their records and returns the faults.
func (f *Firewall) Check(ctx context.Context, eps ...endpoint.Endpoint) (Faults, error) {
	faults := Faults{}
	for _, f := range f.Families() {
		if err := f.check(ctx, eps, faults); err != nil {
			return faults, err
		}
	}
	return faults, nil
}

func (f *Firewall) check(ctx context.Context, all []endpoint.Endpoint, faults Faults) error {
	if err := f.lock(ctx); err != nil {
		return err
	}
	defer f.unlock()
	eps := f.unverifiedLocked(all)
	if len(eps) == 0 {
		return nil
	}
	v, err := f.readChainsOf(ctx, eps)
	if err != nil {
		return err
	}
	f.compare(v, eps, faults)
	return nil
}

func (f *Firewall) readChainsOf(ctx context.Context, eps []endpoint.Endpoint) (view, error) {
	if len(eps) > 1 {
		return f.readByName(ctx, isOfChildren)
	}
	chains := []chainID{chainIDOf(filterRoot), chainIDOf(natRoot), chainIDOf(eps[0].Generation.Chain())}
	for _, h := range f.pathOf(eps[0]) {
		chains = append(chains, chainIDOf(h.next))
	}
	return f.read(ctx, chains)
}

// compare adds the faults that the endpoints have in v.
func (f *Firewall) compare(v view, eps []endpoint.Endpoint, faults Faults) {
	foreign := map[string]string{} // the first such rule of each branch
	for name, rules := range v {
		if i := slices.IndexFunc(rules, isForeign); i >= 0 && isBranch(name) {
			foreign[name] = rules[i]
		}
	}
	for _, ep := range eps {
		found := f.faultsOf(ep, v, foreign)
		f.sound.of[ep.Generation] = found == nil
		if found == nil {
			continue
		}
		faults[ep.Generation] = append(faults[ep.Generation], found...)
		if f.trees != nil && !f.trees.agree(v, f.pathOf(ep)) {
			f.trees = nil // the repair must not trust them
		}
	}
}

func (d dialect) faultsOf(ep endpoint.Endpoint, v view, foreign map[string]string) (found []endpoint.Fault) {
	needed := d.leafRules(ep)
	for _, h := range d.pathOf(ep) {
		needed = append(needed, h.chainRule)
		if rule := foreign[h.next]; rule != "" {
			found = append(found, d.fault(chainIDOf(h.next), endpoint.Foreign, "not ours: "+rule))
		}
	}
	for _, r := range needed {
		if !slices.Contains(v[r.chain], r.rule) {
			found = append(found, d.fault(r.chainID, endpoint.Missing, "missing: "+r.rule))
		}
	}
	own := chainIDOf(ep.Generation.Chain())
	have := v[own.chain]
	if want := d.chainRules(ep); !slices.Equal(have, want) {
		found = append(found, d.fault(own, endpoint.Differs, fmt.Sprintf("has the rules %q, want %q", have, want)))
	}
	return found
}

// agree reports whether the trees have a path as v has it. After a flush, each child has a fault, and reading all
// chains again for each would take minutes on a full host.
func (s *trees) agree(v view, path []hop) bool {
	for _, h := range path {
		sameHop := slices.Contains(v[h.chain], h.rule) == slices.Contains(s.hops[h.next], h.chainRule)
		if !sameHop || len(v[h.next]) != s.size[h.next] {
			return false
		}
	}
	return true
}
