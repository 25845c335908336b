package firewall

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// Two trees of chains lead a packet to its endpoint's rules: in filter by the first two
// digits of the link's name, in nat by the source address without its last byte. So
// a packet passes few rules, even with many endpoints.
const (
	filterRoot = "MKNET-FWD"
	natRoot    = "MKNET-POST"
)

// placed is a rule in one of our chains.
type placed struct {
	place
	rule string
}

// hop is a rule that leads to the chain next.
type hop struct {
	placed
	next string
}

// pathTo returns the hops to the endpoint's rules in both trees.
func pathTo(g endpoint.Generation, a netip.Addr) []hop {
	digits := g.String()
	one, two := filterRoot+"-"+digits[:1], filterRoot+"-"+digits[:2]
	net := netip.PrefixFrom(a, a.BitLen()-8).Masked()
	leaf := natRoot + "-" + strings.TrimSuffix(net.Addr().String(), ".0")
	if a.Is6() { // a chain's name has at most 28 characters
		leaf = fmt.Sprintf("%s-%08x", natRoot, crc32.ChecksumIEEE(net.Addr().AsSlice()))
	}
	return []hop{
		{placed{place{"filter", filterRoot}, "-i " + endpoint.HostLinkPrefix + digits[:1] + "+ -g " + one}, one},
		{placed{place{"filter", one}, "-i " + endpoint.HostLinkPrefix + digits[:2] + "+ -g " + two}, two},
		{placed{place{"nat", natRoot}, "-s " + net.String() + " -g " + leaf}, leaf},
	}
}

func (d dialect) pathOf(ep endpoint.Endpoint) []hop {
	return pathTo(ep.Generation, ep.IP(d.family).Address)
}

// serves returns true if the endpoint has an address of the family.
func (d dialect) serves(ep endpoint.Endpoint) bool { return !ep.IP(d.family).IsZero() }

// leadsToEndpoints returns true if the rule is a hop.
func leadsToEndpoints(rule string) bool {
	return strings.Contains(rule, " -g "+filterRoot+"-") || strings.Contains(rule, " -g "+natRoot+"-")
}

func mark(g endpoint.Generation) string { return `-m comment --comment "` + g.Alias() + `" ` }

// markOf returns the generation in a rule's comment.
func markOf(rule string) (endpoint.Generation, bool) {
	_, rest, found := strings.Cut(rule, `--comment "`+endpoint.AliasPrefix)
	digits, _, _ := strings.Cut(rest, `"`)
	g, err := endpoint.ParseGeneration(digits)
	return g, found && err == nil
}

// leafRules are the endpoint's rules at the ends of both trees.
func (d dialect) leafRules(ep endpoint.Endpoint) []placed {
	hops := d.pathOf(ep)
	rules := []placed{
		{place{"filter", hops[1].next}, "-i " + ep.Generation.HostLink() + " " + mark(ep.Generation) + "-g " + ep.Generation.Chain()},
	}
	nat, from := place{"nat", hops[2].next}, "-s "+only(ep.IP(d.family).Address)+" "+mark(ep.Generation)
	if ep.Guest.IsClone() { // with its parent's port, a server would take it for the parent
		rules = append(rules, placed{nat, from + "-j " + randomChain})
	}
	return append(rules, placed{nat, from + "-g MKNET-MASQUERADE"})
}

func (d dialect) chainRules(ep endpoint.Endpoint) []string {
	rules := []string{"! -s " + only(ep.IP(d.family).Address) + " " + mark(ep.Generation) + "-j DROP"}
	if ep.Guest.IsClone() {
		// A clone wakes up with its parent's connections. The reset ends them at once.
		rules = append(rules, "-p tcp -m tcp ! --tcp-flags SYN,ACK SYN -m conntrack --ctstate NEW "+mark(ep.Generation)+"-j REJECT --reject-with tcp-reset")
	}
	return append(rules, mark(ep.Generation)+"-g MKNET-PASS")
}

// trees are the rules in both trees, as they were read or written last.
type trees struct {
	dialect
	rules map[endpoint.Generation][]placed
	size  map[string]int    // number of rules in each chain
	hops  map[string]placed // the rule that leads to each chain
}

// add replaces the rules of an endpoint.
func (s *trees) add(out script, ep endpoint.Endpoint) {
	g := ep.Generation
	old := s.removeRules(out, g)
	for _, h := range s.pathOf(ep) {
		if _, exists := s.hops[h.next]; !exists {
			out.add(h.table, ":"+h.next+" - [0:0]", "-A "+h.chain+" "+h.rule)
			s.hops[h.next] = h.placed
			s.size[h.chain]++
		}
	}
	out.add("filter", ":"+g.Chain()+" - [0:0]")
	for _, r := range s.chainRules(ep) {
		out.add("filter", "-A "+g.Chain()+" "+r)
	}
	s.rules[g] = s.leafRules(ep)
	for _, r := range s.rules[g] {
		out.add(r.table, "-A "+r.chain+" "+r.rule)
		s.size[r.chain]++
	}
	s.prune(out, old)
}

// remove deletes the rules and chain of an endpoint. Some may be missing.
func (s *trees) remove(out script, g endpoint.Generation) {
	old := s.removeRules(out, g)
	chains := []string{g.Chain()}
	for _, h := range pathTo(g, netip.IPv4Unspecified())[:2] {
		if _, exists := s.hops[h.next]; !exists { // another program removed the hop; the chain may still refer to the endpoint's chain
			chains = append(chains, h.next)
		}
	}
	for _, name := range slices.Backward(chains) {
		out.add("filter", ":"+name+" - [0:0]")
	}
	for _, name := range chains {
		out.add("filter", "-X "+name)
	}
	s.prune(out, old)
}

func (s *trees) removeRules(out script, g endpoint.Generation) []placed {
	old := s.rules[g]
	delete(s.rules, g)
	for _, r := range old {
		out.add(r.table, "-D "+r.chain+" "+r.rule)
		s.size[r.chain]--
	}
	return old
}

// prune deletes chains that are empty now, up to the root.
func (s *trees) prune(out script, removed []placed) {
	for _, r := range removed {
		if hop, inTree := s.hops[r.chain]; inTree && s.size[r.chain] == 0 {
			delete(s.hops, r.chain)
			out.add(r.table, "-D "+hop.chain+" "+hop.rule, "-X "+r.chain)
			s.size[hop.chain]--
			s.prune(out, []placed{hop})
		}
	}
}

// walk reads both trees, and with chains also the endpoints' own chains. only limits it
// to some chains; nil: all.
func (f *Firewall) walk(ctx context.Context, chains bool, only []string) (view, error) {
	all := view{}
	next := []place{{"filter", filterRoot}, {"nat", natRoot}}
	for len(next) > 0 {
		v, err := f.read(ctx, next)
		if err != nil {
			return nil, err
		}
		var found []place
		for _, p := range next {
			all[p.chain] = v[p.chain]
			for _, r := range v[p.chain] {
				_, target, _ := strings.Cut(r, " -g ")
				if !leadsToEndpoints(r) && !(chains && strings.HasPrefix(target, endpoint.ChainPrefix)) {
					continue
				}
				if _, seen := all[target]; !seen && (only == nil || slices.Contains(only, target)) {
					all[target] = nil
					found = append(found, place{p.table, target})
				}
			}
		}
		next = found
	}
	return all, nil
}

func (v view) places() []place {
	var all []place
	for name := range v {
		table := "filter"
		if strings.HasPrefix(name, natRoot) {
			table = "nat"
		}
		all = append(all, place{table, name})
	}
	return all
}

// load reads the trees, unless it remembers them.
func (f *Firewall) load(ctx context.Context) (*trees, error) {
	if f.trees != nil {
		return f.trees, nil
	}
	v, err := f.walk(ctx, false, nil)
	if err != nil {
		return nil, err
	}
	s := &trees{f.dialect, map[endpoint.Generation][]placed{}, map[string]int{}, map[string]placed{}}
	for _, at := range v.places() {
		s.size[at.chain] = len(v[at.chain])
		for _, r := range v[at.chain] {
			p := placed{at, r}
			if g, ok := markOf(r); ok {
				s.rules[g] = append(s.rules[g], p)
			} else if _, target, _ := strings.Cut(r, " -g "); leadsToEndpoints(r) {
				s.hops[target] = p
			}
		}
	}
	f.trees = s
	return s, nil
}

// soundRules are the endpoints whose rules were right in a generation of nf_tables. Reading
// the rules of a full node takes about a second of CPU.
type soundRules struct {
	generation uint32 // 0: unknown, as always with legacy iptables
	of         map[endpoint.Generation]bool
}

// unverifiedLocked returns the children whose rules may have changed since their last check.
func (f *Firewall) unverifiedLocked(all []endpoint.Endpoint) (eps []endpoint.Endpoint) {
	var now uint32
	if !f.legacy {
		now, _ = nft.Generation() // after an error, read all rules
	}
	if now == 0 || now != f.sound.generation {
		f.sound = soundRules{now, map[endpoint.Generation]bool{}}
	}
	for _, ep := range all {
		if !ep.Mode.IsPod() && f.serves(ep) && !f.sound.of[ep.Generation] {
			eps = append(eps, ep)
		}
	}
	return eps
}

// Check compares the endpoints' rules with their records and returns the faults.
func (f *Firewall) Check(ctx context.Context, eps ...endpoint.Endpoint) (map[endpoint.Generation][]endpoint.Fault, error) {
	all := map[endpoint.Generation][]endpoint.Fault{}
	for _, f := range f.Families() {
		found, err := f.check(ctx, eps)
		if err != nil {
			return all, err
		}
		for g, faults := range found {
			all[g] = append(all[g], faults...)
		}
	}
	return all, nil
}

func (f *Firewall) check(ctx context.Context, eps []endpoint.Endpoint) (map[endpoint.Generation][]endpoint.Fault, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.unlock()
	if eps = f.unverifiedLocked(eps); len(eps) == 0 {
		return nil, nil
	}
	var only []string
	if len(eps) == 1 {
		only = []string{eps[0].Generation.Chain()}
		for _, h := range f.pathOf(eps[0]) {
			only = append(only, h.next)
		}
	}
	v, err := f.walk(ctx, true, only)
	if err != nil {
		return nil, err
	}
	faults := map[endpoint.Generation][]endpoint.Fault{}
	for _, ep := range eps {
		var found []endpoint.Fault
		for _, r := range f.leafRules(ep) {
			if !slices.Contains(v[r.chain], r.rule) {
				found = append(found, f.fault(r.place, "missing: "+r.rule))
			}
		}
		own := place{"filter", ep.Generation.Chain()}
		if have, want := v[own.chain], f.chainRules(ep); !slices.Equal(have, want) {
			found = append(found, f.fault(own, fmt.Sprintf("has the rules %q, want %q", have, want)))
		}
		f.sound.of[ep.Generation] = found == nil
		if found != nil {
			faults[ep.Generation] = found
		}
	}
	return faults, nil
}
