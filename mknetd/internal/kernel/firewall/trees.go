package firewall

import (
	"context"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// trees are the rules in both trees, as they were read or written last. They save ADD and DEL a reading.
//
// Three things correct them if the kernel differs: iptables refuses a change, Check finds a fault, or Audit reads
// all chains.
type trees struct {
	dialect
	rules map[endpoint.Generation][]chainRule
	size  map[string]int         // number of rules in each chain that exists
	hops  map[string][]chainRule // the rules that lead to each chain
}

// treesOf indexes the chains of both trees.
func (d dialect) treesOf(v view) *trees {
	s := &trees{d, map[endpoint.Generation][]chainRule{}, map[string]int{}, map[string][]chainRule{}}
	for name, rules := range v {
		if isEndpointChain(name) {
			continue
		}
		s.size[name] = len(rules)
		for _, r := range rules {
			p := chainRule{chainIDOf(name), r}
			if g, ok := markOf(r); ok {
				s.rules[g] = append(s.rules[g], p)
			} else if _, target, _ := strings.Cut(r, " -g "); leadsToEndpoints(r) {
				s.hops[target] = append(s.hops[target], p)
			}
		}
	}
	return s
}

// add replaces the rules of an endpoint.
func (s *trees) add(out script, ep endpoint.Endpoint) {
	g := ep.Generation
	s.deleteRules(out, s.rules[g])
	for _, h := range s.pathOf(ep) {
		if _, exists := s.size[h.next]; !exists {
			out.add(h.table, "-N "+h.next) // iptables refuses this if another program has restored the chain
			s.size[h.next] = 0
		}
		if !slices.Contains(s.hops[h.next], h.chainRule) {
			s.appendRule(out, h.chainRule)
			s.hops[h.next] = append(s.hops[h.next], h.chainRule)
		}
	}
	out.rewrite(chainIDOf(g.Chain()), s.chainRules(ep))
	s.rules[g] = s.leafRules(ep)
	for _, r := range s.rules[g] {
		s.appendRule(out, r)
	}
}

// remove deletes the rules and chain of an endpoint. Some may be missing.
func (s *trees) remove(out script, g endpoint.Generation) {
	s.deleteRules(out, s.rules[g])
	delete(s.rules, g)
	out.rewrite(chainIDOf(g.Chain()), nil)
	out.add("filter", "-X "+g.Chain())
}

func (s *trees) appendRule(out script, r chainRule) {
	out.add(r.table, "-A "+r.chain+" "+r.rule)
	s.size[r.chain]++
}

func (s *trees) deleteRules(out script, rules []chainRule) {
	for _, r := range rules {
		out.add(r.table, "-D "+r.chain+" "+r.rule)
		s.size[r.chain]--
	}
}

// prune deletes all empty branches, and those that become empty by that.
func (s *trees) prune(out script) {
	for name, size := range s.size {
		if size == 0 && isBranch(name) {
			s.deleteRules(out, s.hops[name])
			out.add(chainIDOf(name).table, "-X "+name)
			delete(s.hops, name)
			delete(s.size, name)
			s.prune(out)
			return
		}
	}
}

// isBranch reports whether a chain is in a tree, below its root.
func isBranch(name string) bool {
	return strings.HasPrefix(name, filterRoot+"-") || strings.HasPrefix(name, natRoot+"-")
}

var endpointChain = lazyre.New(`^` + endpoint.ChainPrefix + `[0-9a-f]{12}$`)

func isEndpointChain(name string) bool { return endpointChain.MatchString(name) }

func isInTrees(name string) bool { return name == filterRoot || name == natRoot || isBranch(name) }

func isOfChildren(name string) bool { return isInTrees(name) || isEndpointChain(name) }

// chainIDOf adds the table to a chain of a tree or an endpoint.
func chainIDOf(name string) chainID {
	if strings.HasPrefix(name, natRoot) {
		return chainID{"nat", name}
	}
	return chainID{"filter", name}
}

// nativeRule stands for the rules of a chain that iptables cannot print.
const nativeRule = "(a native rule of nft)"

// readByName reads the wanted chains of the tables filter and nat. It follows no jumps, because one may be missing.
func (f *Firewall) readByName(ctx context.Context, wanted func(name string) bool) (view, error) {
	if f.legacy { // it loads whole tables anyway, and can print each rule
		out, err := f.run(ctx, script{"filter": {"-S"}, "nat": {"-S"}})
		v := view{}
		v.parse(linesOf(out, wanted))
		return v, err
	}
	names, err := nft.ChainNames(f.family, func(table, name string) bool {
		return wanted(name) && chainIDOf(name).table == table
	})
	if err != nil {
		return nil, err
	}
	var chains []chainID
	for _, name := range names {
		chains = append(chains, chainIDOf(name))
	}
	v, err := f.read(ctx, chains)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if v[name] == nil {
			v[name] = []string{nativeRule}
		}
	}
	return v, nil
}

// linesOf returns copies of the lines of the wanted chains. Beside kube-proxy, the others take megabytes.
func linesOf(listing string, wanted func(name string) bool) (lines []string) {
	for line := range strings.SplitSeq(listing, "\n") {
		_, rest, _ := strings.Cut(line, " ")
		name, _, _ := strings.Cut(rest, " ")
		if wanted(name) {
			lines = append(lines, strings.Clone(line))
		}
	}
	return lines
}

// load reads the trees, unless it remembers them.
func (f *Firewall) load(ctx context.Context) (*trees, error) {
	if f.trees != nil {
		return f.trees, nil
	}
	v, err := f.readByName(ctx, isInTrees)
	if err != nil {
		return nil, err
	}
	_, err = f.adopt(ctx, v)
	return f.trees, err
}

// adopt tidies the chains of a reading, and remembers them as the trees. It returns the changed chains. That takes a
// call of its own, because iptables-nft 1.8.9 cannot delete a rule from a chain that the same call has rewritten.
func (f *Firewall) adopt(ctx context.Context, v view) (changed []string, _ error) {
	f.trees = nil
	lines := script{}
	changed = v.tidy(lines)
	if err := f.write(ctx, lines); err != nil {
		return changed, err
	}
	f.trees = f.treesOf(v)
	return changed, nil
}

// commit writes the lines that have changed the trees.
func (f *Firewall) commit(ctx context.Context, lines script) error {
	err := f.write(ctx, lines)
	if err != nil {
		f.trees = nil // one table may have changed, but not the other
	}
	return err
}

// commitStepwise prunes and commits, but deletes each chain with a call of its own. The kernel deletes no chain that a
// foreign rule jumps to. Such a chain stays empty until an audit can delete it, and is returned as kept.
func (f *Firewall) commitStepwise(ctx context.Context, lines script) (kept []string, _ error) {
	f.trees.prune(lines)
	return f.writeStepwise(ctx, lines)
}

func (f *Firewall) writeStepwise(ctx context.Context, lines script) (kept []string, _ error) {
	var doomed []chainID
	rest := script{}
	for table, all := range lines {
		for _, line := range all {
			if name, deletes := strings.CutPrefix(line, "-X "); deletes {
				doomed = append(doomed, chainID{table, name})
			} else {
				rest.add(table, line)
			}
		}
	}
	if err := f.commit(ctx, rest); err != nil {
		return nil, err
	}
	for _, p := range doomed {
		err := f.write(ctx, script{p.table: {"-X " + p.chain}})
		if err != nil {
			f.keepsChains = true
			kept = append(kept, p.chain)
		}
		if err != nil && !refused(err) {
			f.trees = nil
			return kept, err
		}
	}
	return kept, nil
}
