package firewall

import (
	"context"
	"errors"
	"maps"
	"slices"

	"mknet/spec/endpoint"
)

// Audit is Check for all endpoints. With the same reading it removes foreign and doubled rules from the children's
// chains, and the rules of generations that are not recorded, which come back if an operator restores saved rules.
// It returns those as removed, and the faults also after an error.
//
// recorded must be true from before an endpoint's Add until after its Remove.
func (f *Firewall) Audit(
	ctx context.Context, all []endpoint.Endpoint, recorded func(endpoint.Generation) bool,
) (faults Faults, removed []endpoint.Fault, err error) {
	faults = Faults{}
	for _, f := range f.Families() {
		some, failed := f.audit(ctx, all, recorded, faults)
		removed = append(removed, some...)
		err = errors.Join(err, failed)
	}
	return faults, removed, err
}

func (f *Firewall) audit(
	ctx context.Context, all []endpoint.Endpoint, recorded func(endpoint.Generation) bool, faults Faults,
) (removed []endpoint.Fault, err error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.unlock()
	eps := f.unverifiedLocked(all)
	staysBare := !f.hasHops && f.trees != nil && !f.keepsChains // as on a host with only pods
	if len(eps) == 0 && (f.sound.audited || staysBare) {
		return nil, nil
	}
	v, err := f.readByName(ctx, isOfChildren)
	if err != nil {
		return nil, err
	}
	f.compare(v, eps, faults)
	changed, err := f.adopt(ctx, v)
	for _, name := range changed {
		removed = append(removed, f.fault(chainIDOf(name), endpoint.Differs, "rules are doubled or not ours"))
	}
	if err != nil {
		return removed, err
	}
	lines := script{}
	for _, g := range v.owners() {
		if !recorded(g) {
			f.trees.remove(lines, g)
			removed = append(removed, f.fault(chainIDOf(g.Chain()), endpoint.Orphan, "no record has it"))
		}
	}
	strays := v.emptyStrays(all)
	lines.add("filter", each(strays, "-X %s")...)
	kept, err := f.commitStepwise(ctx, lines)
	for _, name := range strays {
		if !slices.Contains(kept, name) {
			removed = append(removed, f.fault(chainIDOf(name), endpoint.Orphan, "no record has it"))
		}
	}
	f.keepsChains = err != nil || len(kept) > 0
	f.sound.audited = err == nil
	return removed, err
}

// owners returns the generations in the rules' comments.
func (v view) owners() []endpoint.Generation {
	found := map[endpoint.Generation]bool{}
	for _, rules := range v {
		for _, r := range rules {
			if g, ok := markOf(r); ok {
				found[g] = true
			}
		}
	}
	return slices.Collect(maps.Keys(found))
}

// emptyStrays returns the empty chains of generations that neither an endpoint nor a rule has. A flush leaves them
// without a comment, and so does a DEL beside a foreign jump.
func (v view) emptyStrays(all []endpoint.Endpoint) []string {
	empty := map[string]bool{}
	for name, rules := range v {
		if len(rules) == 0 && isEndpointChain(name) {
			empty[name] = true
		}
	}
	if len(empty) == 0 {
		return nil
	}
	for _, ep := range all {
		delete(empty, ep.Generation.Chain())
	}
	for _, g := range v.owners() {
		delete(empty, g.Chain())
	}
	return slices.Collect(maps.Keys(empty))
}

// isForeign reports whether a rule does not belong into a branch.
func isForeign(rule string) bool {
	_, marked := markOf(rule)
	return !marked && !leadsToEndpoints(rule)
}

// tidy takes doubled and foreign rules out of the trees in v, and adds the lines that do the same in the kernel. It
// returns the changed chains.
func (v view) tidy(out script) (changed []string) {
	for name, have := range v {
		switch {
		case isBranch(name):
			v[name] = tidyBranch(out, chainIDOf(name), have)
		case isInTrees(name):
			v[name] = tidyRoot(out, chainIDOf(name), have)
		}
		if !slices.Equal(v[name], have) {
			changed = append(changed, name)
		}
	}
	return changed
}

// tidyBranch writes the whole chain, because iptables cannot delete each foreign rule by its text.
func tidyBranch(out script, at chainID, have []string) []string {
	want := slices.DeleteFunc(distinct(have), isForeign)
	if len(want) < len(have) {
		out.rewrite(at, want)
	}
	return want
}

// tidyRoot leaves each hop once, behind the other rules. Those are for EnsureShared.
func tidyRoot(out script, at chainID, have []string) []string {
	hops := slices.DeleteFunc(slices.Clone(have), func(r string) bool { return !leadsToEndpoints(r) })
	want := append(slices.DeleteFunc(slices.Clone(have), leadsToEndpoints), distinct(hops)...)
	if !slices.Equal(want, have) {
		out.add(at.table, each(hops, "-D "+at.chain+" %s")...)
		out.add(at.table, each(distinct(hops), "-A "+at.chain+" %s")...)
	}
	return want
}

// distinct returns the first copy of each rule.
func distinct(rules []string) []string {
	first := make([]string, 0, len(rules))
	seen := map[string]bool{}
	for _, r := range rules {
		if !seen[r] {
			first = append(first, r)
		}
		seen[r] = true
	}
	return first
}
