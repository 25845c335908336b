// Package firewall owns all iptables and ip6tables rules of mknet: shared rules (static.go), which
// use the device group of a link, and a few rules for each child (endpoint.go). Pods
// need no own rules. docs/reference/diagnosis.md lists the chains.
//
// The package never lets iptables-nft print a whole table, because it cannot print some rules
// of other programs.
package firewall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/batch"
	"mknet/mknetd/internal/kernel/nat64"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// ErrBusy means that another program holds the xtables lock.
var ErrBusy = errors.New("another program holds the iptables lock, try again")

// TableError means that iptables refuses our rules in some tables. The others are repaired.
type TableError struct {
	Tables []string
	Guards bool // one of the tables forbids connections
	Err    error

	command string
}

func (e *TableError) Error() string {
	return fmt.Sprintf("%s cannot write table %s: %v", cmp.Or(e.command, "iptables"), strings.Join(e.Tables, ", "), e.Err)
}

func (e *TableError) Unwrap() error { return e.Err }

// OpensNothing returns true if err is about refused tables, and none of them has our deny rules.
func OpensNothing(err error) bool {
	refused, ok := errors.AsType[*TableError](err)
	return ok && !refused.Guards
}

// Config has the settings of the shared rules. Lists have both families.
type Config struct {
	Program                string // iptables-nft or iptables-legacy; empty: the host's iptables
	ChildPool, TransitPool netip.Prefix
	ChildPool6             netip.Prefix
	Routed6                bool           // IPv6 packets keep the address of their endpoint
	Metadata               []netip.Addr   // at most 61 in IPv4; blocked for children, and for pods with hostAccess "deny"
	NAT64                  nat64.Prefixes // in which an address of Metadata has many forms
	ConnLimit              int            // connections that one endpoint may open in each family; 0: no limit
	HasProxy               bool           // the key proxy is set, and may name this host
	// Remote are the pods of other nodes. Packets to them keep the endpoint's address.
	Remote []netip.Prefix
}

// Firewall has the rules of one family; see Join for the second. It is safe for concurrent use.
type Firewall struct {
	tools
	cfg   Config
	guard string // table for the rules that drop: security, or mangle if the kernel has no security

	six       atomic.Pointer[Firewall]
	trouble   atomic.Pointer[error]  // see Trouble
	beforeNAT atomic.Pointer[string] // see RulesBeforeNAT

	changes *batch.Queue[change]
	// Holding turn protects the fields below, and the rules.
	turn      chan struct{}
	up        Uplinks
	ports     Ports
	snat      netip.Addr      // the address that flows of randomChain may have
	bridges   map[string]bool // of up.NotRouting
	inCluster bool            // the node has or had Config.Remote
	forwards  bool            // the host has or had Ports.Forwards
	ensured   bool            // EnsureShared has run
	resolvers []netip.Addr    // addresses in dnsUsers, sorted
	unclosed  bool            // the rules may still have an address that left resolvers
	dnsUsers  map[netip.Addr]map[endpoint.Generation]bool
	trees     *trees // nil: read them again
	hasHops   bool   // a root of the trees had a hop at the last comparison
	sound     soundRules
	// printed says how iptables prints a shared rule, if it differs from ours.
	printed map[string]string

	lostNAT         []endpoint.Fault // see rewriteShared
	loopbackGuarded bool             // see loopback_guard.go
	keepsChains     bool             // see commitStepwise
}

// Open finds the host's iptables programs. It changes no rule.
func Open(ctx context.Context, cfg Config) (*Firewall, error) {
	if cfg.Program != "" {
		return open(ctx, cfg, cfg.Program)
	}
	program, err := hostProgram(ctx)
	if err != nil {
		return nil, err
	}
	return open(ctx, cfg, program)
}

func open(ctx context.Context, cfg Config, program string) (*Firewall, error) {
	t, err := findTools(ctx, program)
	if err != nil {
		return nil, err
	}
	f := &Firewall{tools: t, cfg: cfg, guard: "security", turn: make(chan struct{}, 1), printed: map[string]string{}, dnsUsers: map[netip.Addr]map[endpoint.Generation]bool{}}
	f.changes = batch.New(f.apply)
	if _, err := f.run(ctx, script{f.guard: {"-S OUTPUT"}}); refused(err) {
		f.guard = "mangle"
	} else if err != nil {
		return nil, fmt.Errorf("look for the table security: %w", err)
	}
	return f, nil
}

// Trouble says why iptables has failed at its last change. The engine repeats such a change until it succeeds.
func (f *Firewall) Trouble() error {
	for _, at := range f.Families() {
		if err := at.trouble.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// noteResult leaves out the errors that say nothing about the next call.
func (f *Firewall) noteResult(ctx context.Context, err error) {
	if err == nil {
		f.trouble.Store(nil)
	} else if ctx.Err() == nil && !errors.Is(err, ErrBusy) {
		f.trouble.Store(&err)
	}
}

// Flavour is "nft" or "legacy".
func (f *Firewall) Flavour() string {
	if f.legacy {
		return "legacy"
	}
	return "nft"
}

// lock locks the rules.
func (f *Firewall) lock(ctx context.Context) error {
	select {
	case f.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for an earlier change: %w", context.Cause(ctx))
	}
}

func (f *Firewall) unlock() { <-f.turn }

// Uplinks are the host's links to other machines.
type Uplinks struct {
	Egress  []string   // children may leave by them
	Address netip.Addr // of the first egress, if it has one
	Sole    bool       // MASQUERADE on that egress can choose no other address
	// NotRouting are links that forward packets only since mknet runs. The rules let them
	// forward those of endpoints and drop all others.
	NotRouting []string
	// NoRouter says that of all links. Packets within one of Bridges pass.
	NoRouter bool
	Bridges  []string
}

func (u Uplinks) equal(v Uplinks) bool {
	return u.Address == v.Address && u.Sole == v.Sole && u.NoRouter == v.NoRouter &&
		slices.Equal(u.Egress, v.Egress) && slices.Equal(u.NotRouting, v.NotRouting) && slices.Equal(u.Bridges, v.Bridges)
}

// Unmatched returns true if iptables cannot match the name of this link.
func Unmatched(link string) bool { return strings.ContainsAny(link, " \t\n\"'\\!+") }

// EnsureShared repairs the shared rules and returns their faults. Without an egress, the
// earlier uplinks stay. The endpoints of the first call may use their DNS resolvers, also on
// the host; Add does that for later ones.
func (f *Firewall) EnsureShared(ctx context.Context, up Uplinks, eps ...endpoint.Endpoint) ([]endpoint.Fault, error) {
	if slices.ContainsFunc(up.Egress, Unmatched) {
		return nil, fmt.Errorf("egress %q: iptables cannot match this name", up.Egress)
	}
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.unlock()
	earlier := f.up
	wasGuarded := f.loopbackGuarded
	if len(up.Egress)+len(up.NotRouting) > 0 || f.family == endpoint.IPv6 { // there also links that were an egress forward
		if f.up, f.bridges = up, map[string]bool{}; len(up.Egress) == 0 {
			f.up.Egress = earlier.Egress
		}
		for _, name := range up.NotRouting {
			l, err := netlink.LinkByName(name)
			f.bridges[name] = err == nil && l.Type() == "bridge"
		}
	}
	if !f.ensured { // a later list may have an endpoint that Remove has just forgotten
		f.learnResolvers(eps...)
	}
	faults, err := f.ensureShared(ctx)
	if _, someTables := errors.AsType[*TableError](err); !someTables {
		f.noteResult(ctx, err)
	}
	if !f.ensured || !earlier.equal(f.up) || wasGuarded != f.loopbackGuarded {
		// The rules were right for an earlier mknetd, or for the host as it was.
		faults = slices.DeleteFunc(faults, func(f endpoint.Fault) bool { return f.Reason == endpoint.Differs })
	}
	faults = append(faults, f.lostNAT...)
	f.lostNAT = nil
	f.ensured = true
	if err != nil {
		return faults, err
	}
	return faults, f.leaveOldAddress(ctx, eps)
}

// SetRemote changes Config.Remote.
func (f *Firewall) SetRemote(ctx context.Context, remote []netip.Prefix) error {
	if err := f.lock(ctx); err != nil {
		return err
	}
	defer f.unlock()
	return f.inEach(func(at *Firewall) error {
		if at != f {
			return at.SetRemote(ctx, remote)
		}
		f.cfg.Remote = remote
		return f.update(ctx)
	})
}

// update writes the shared rules after their settings have changed. A refused table is
// no error here: the next EnsureShared reports it.
func (f *Firewall) update(ctx context.Context) error {
	err := f.rewriteShared(ctx)
	if OpensNothing(err) {
		return nil
	}
	return err
}

// rewriteShared writes the shared rules for changed settings. If that also repairs NAT, it keeps the faults for the
// next EnsureShared, whose caller deletes the flows that have begun without NAT.
func (f *Firewall) rewriteShared(ctx context.Context) error {
	faults, err := f.ensureShared(ctx)
	lost := slices.DeleteFunc(faults, func(fault endpoint.Fault) bool {
		chain := cmp.Or(fault.Args["target"], fault.Args["chain"])
		isNew := fault.Reason == endpoint.Differs || chain == portsChain || chain == hairpinChain
		return isNew || fault.Args["table"] != "nat"
	})
	if len(lost) > 0 {
		f.lostNAT = lost
	}
	return err
}

// Remote returns Config.Remote.
func (f *Firewall) Remote(ctx context.Context) ([]netip.Prefix, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.unlock()
	return f.cfg.Remote, nil
}

// CheckShared returns the faults of the shared rules and repairs nothing.
func (f *Firewall) CheckShared(ctx context.Context) ([]endpoint.Fault, error) {
	return collect(f, func(f *Firewall) ([]endpoint.Fault, error) { return f.checkShared(ctx) })
}

func (f *Firewall) checkShared(ctx context.Context) ([]endpoint.Fault, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.unlock()
	faults, _, err := f.compareShared(ctx)
	return faults, err
}

// Guards returns true if the faulty chain forbids connections.
func (f *Firewall) Guards(fault endpoint.Fault) bool {
	return fault.Args["table"] == f.guard
}

func (f *Firewall) ensureShared(ctx context.Context) ([]endpoint.Fault, error) {
	faults, steps, err := f.compareShared(ctx)
	if err != nil || len(steps) == 0 {
		return nil, err
	}
	f.trees = nil // another program may have flushed the endpoints' rules too
	failed := TableError{command: f.command}
	for _, s := range steps {
		if err := f.take(ctx, s); refused(err) {
			failed.Tables, failed.Err = slices.Compact(append(failed.Tables, s.table)), cmp.Or(failed.Err, err)
			failed.Guards = failed.Guards || s.table == "raw" || s.table == f.guard
		} else if err != nil {
			return faults, err
		}
	}
	if failed.Err != nil {
		return faults, &failed
	}
	return faults, f.learnForm(ctx, f.shared().chains)
}

// learnForm remembers how this iptables prints our rules, so that we do not see a
// difference where there is none.
func (f *Firewall) learnForm(ctx context.Context, chains []chain) error {
	want := shared{chains: chains}
	have, err := f.read(ctx, want.chainIDs())
	if err != nil {
		return err
	}
	for _, c := range want.chains {
		rules := slices.DeleteFunc(have[c.chain], leadsToEndpoints)
		for i, r := range c.rules {
			if len(rules) != len(c.rules) || rules[i] == f.printed[r] || slices.Contains(c.rules, rules[i]) {
				continue
			}
			// Another program may have replaced the rule since we wrote it.
			if _, err := f.run(ctx, script{c.table: {"-C " + c.chain + " " + r}}); err == nil {
				f.printed[r] = rules[i]
			}
		}
	}
	return nil
}

// compareShared returns the faults of the shared rules, and their repair.
func (f *Firewall) compareShared(ctx context.Context) ([]endpoint.Fault, []step, error) {
	entries, err := f.readBuiltins(ctx, f.shared().builtins)
	if err != nil {
		return nil, nil, err
	}
	leadsToNodes := func(e entry) bool { return e.Target == nodesChain }
	f.inCluster = len(f.remote()) > 0 || slices.ContainsFunc(entries[chainID{"filter", "FORWARD"}], leadsToNodes)
	f.noteRulesBeforeNAT(entries[chainID{"nat", "POSTROUTING"}])
	leadsToPorts := func(e entry) bool { return e.Target == portsChain }
	natJumps := slices.Concat(entries[chainID{"nat", "PREROUTING"}], entries[chainID{"nat", "OUTPUT"}])
	f.forwards = len(f.ports.Forwards) > 0 || slices.ContainsFunc(natJumps, leadsToPorts)
	guarded, err := f.findLoopbackGuard(ctx, entries[chainID{"filter", "INPUT"}])
	if err != nil {
		return nil, nil, err
	}
	f.loopbackGuarded = guarded
	want := f.shared()
	have, err := f.read(ctx, want.chainIDs())
	if err != nil {
		return nil, nil, err
	}
	f.hasHops = slices.ContainsFunc(slices.Concat(have[filterRoot], have[natRoot]), leadsToEndpoints)
	f.snat = cmp.Or(f.snat, snatAddress(have[randomChain]), f.up.Address)
	var faults []endpoint.Fault
	lines := script{}
	for _, c := range want.chains {
		rules, exists := have[c.chain]
		if !exists {
			faults = append(faults, f.fault(c.chainID, endpoint.Missing, "the chain is missing"))
			lines.add(c.table, ":"+c.chain+" - [0:0]")
		}
		changes := f.differences(c, rules)
		switch {
		case !exists || len(changes) == 0:
		case len(rules) == 0 && !slices.Contains([]string{"MKNET-ROUTE", portsChain, hairpinChain}, c.chain): // may be empty
			faults = append(faults, f.fault(c.chainID, endpoint.Missing, "all rules are missing"))
		default:
			faults = append(faults, f.fault(c.chainID, endpoint.Differs, "rules are missing or not ours"))
		}
		lines.add(c.table, changes...)
	}
	var steps []step
	for table, changes := range lines {
		steps = append(steps, step{chainID: chainID{table: table}, lines: changes})
	}
	for _, b := range want.builtins {
		if s, missing := b.planJumps(f.dialect, entries[b.chainID]); len(s.lines) > 0 {
			steps, faults = append(steps, s), append(faults, missing...)
		}
	}
	slices.SortStableFunc(steps, func(a, b step) int { return slices.Index(tables, a.table) - slices.Index(tables, b.table) })
	return faults, steps, nil
}

// differences returns the lines that repair a shared chain. It leaves correct rules
// alone, because a connlimit rule loses its counts when it is replaced.
func (f *Firewall) differences(c chain, have []string) []string {
	var at []int // positions of the shared rules in the chain
	for i, r := range have {
		if !leadsToEndpoints(r) {
			at = append(at, i)
		}
	}
	same := func(want string, i int) bool { return have[at[i]] == want || have[at[i]] == f.printed[want] }
	first := 0
	for first < min(len(at), len(c.rules)) && same(c.rules[first], first) {
		first++
	}
	last := 0
	for last < min(len(at), len(c.rules))-first && same(c.rules[len(c.rules)-1-last], len(at)-1-last) {
		last++
	}
	var lines []string
	for _, i := range slices.Backward(at[first : len(at)-last]) {
		lines = append(lines, fmt.Sprintf("-D %s %d", c.chain, i+1))
	}
	before := 0 // rules before the new ones, among which another program may have put a hop
	if first > 0 {
		before = at[first-1] + 1
	}
	for i, r := range c.rules[first : len(c.rules)-last] {
		lines = append(lines, fmt.Sprintf("-I %s %d %s", c.chain, before+i+1, r))
	}
	return lines
}

// chainID names a chain: built-in chains have the same name in several tables.
type chainID struct{ table, chain string }

func (d dialect) fault(c chainID, reason endpoint.Reason, problem string) endpoint.Fault {
	return endpoint.Fault{
		Kind:    d.command,
		Object:  c.table + " " + c.chain,
		Where:   endpoint.InHost,
		Reason:  reason,
		Args:    endpoint.Args{"table": c.table, "chain": c.chain},
		Problem: problem,
		Inspect: d.command + " -t " + c.table + " -S " + c.chain,
	}
}

// view has the rules of each chain as `iptables -S` prints them, without "-A NAME ".
// Our chain names are unique across tables. Missing chains have no entry.
type view map[string][]string

// read reads chains. If none is missing, it needs one iptables call. A chain with a native
// nft rule counts as missing, so that a repair writes it anew.
func (f *Firewall) read(ctx context.Context, chains []chainID) (view, error) {
	lines := script{}
	for _, c := range chains {
		lines.add(c.table, "-S "+c.chain)
	}
	v := view{}
	out, err := f.run(ctx, lines)
	if !refused(err) {
		v.parse(strings.Split(out, "\n"))
		return v, err
	}
	for _, c := range chains {
		if !f.legacy && nft.LacksChain(f.family, c.table, c.chain) {
			continue // after a boot all are missing, and each call of iptables takes milliseconds
		}
		rules, err := f.lib.List(c.table, c.chain)
		if err != nil && !f.unreadable(err) {
			return nil, fmt.Errorf("read chain %s: %w", c.chain, err)
		}
		v.parse(rules)
	}
	return v, nil
}

func (v view) parse(lines []string) {
	for _, line := range lines {
		if name, ok := strings.CutPrefix(line, "-N "); ok {
			v[name] = []string{}
		} else if rest, ok := strings.CutPrefix(line, "-A "); ok {
			name, rule, _ := strings.Cut(rest, " ")
			v[name] = append(v[name], rule)
		}
	}
}
