package firewall

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/linux/nlio"
	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// builtin is a built-in chain, which we share with other programs. Our rules in it are
// the jumps. None depends on the configuration, and mknetd recognises
// them by their targets.
type builtin struct {
	chainID
	jumps []string
}

// entry is any rule in a built-in chain.
type entry struct {
	nft.Outline
	text string // only with legacy iptables, which has no handles
}

// ownComment marks the one jump that leads to no chain of ours.
const ownComment = "mknet"

func (e entry) is(jump string) bool {
	return strings.HasSuffix(jump, "-j "+e.Target) && (e.Target != "ACCEPT" || e.Comment == ownComment)
}

// owns is true for our jumps. That includes one to a chain behind MKNET-FROM, which planJumps then removes.
func (b builtin) owns(e entry) bool {
	return slices.ContainsFunc(b.jumps, e.is) || e.Target == "MKNET-TO" || e.Target == "MKNET-ROUTE"
}

// closesChain is true for a rule that refuses all packets. Many hosts end a chain with
// one in place of the policy DROP.
func (e entry) closesChain() bool {
	return !e.Conditional && (e.Target == "DROP" || e.Target == "REJECT")
}

// harmless matches targets that deny nothing, and the chains with ufw's default policy.
var harmless = lazyre.New(`^(ACCEPT|LOG|NFLOG|ufw6?-(after-logging|reject|track)-.*)$`)

// acceptFrom returns the first index at which we may accept packets: behind each foreign
// rule that can deny some, but before the chain's default. A rule that refuses all
// packets is no default if an administrator has put it before ours.
func (b builtin) acceptFrom(have []entry) (at int) {
	ours := slices.IndexFunc(have, b.owns)
	for i, e := range have {
		if e.closesChain() && i > ours {
			break
		}
		if !b.owns(e) && !harmless.MatchString(e.Target) {
			at = i + 1
		}
	}
	return at
}

// portsComment marks a jump to published ports that is at the right position.
const portsComment = "mknet-ports"

// publishFrom returns the first index at which we may translate published ports. Docker appends its jump at its
// start (moby, libnetwork: addNATJumpRules), so ours follows that one, or is appended once too. Later rules stay
// behind it, such as a DNAT of all other ports to a VM. Only those that exempt packets from NAT come first.
func (b builtin) publishFrom(have []entry) int {
	placed := slices.IndexFunc(have, func(e entry) bool { return b.owns(e) && e.Comment == portsComment })
	at := placed
	for i, e := range have {
		if e.Target == "DOCKER" || (placed < 0 && e.Target == portmapChain) {
			at = max(at, i+1)
		}
	}
	if at < 0 {
		return len(have)
	}
	for i := at; i < len(have) && (b.owns(have[i]) || have[i].exempts()); i++ {
		if have[i].exempts() {
			at = i + 1
		}
	}
	return at
}

// exempts is true for a rule of the table nat that keeps some packets from the later rules.
func (e entry) exempts() bool { return e.Conditional && (e.Target == "RETURN" || e.Target == "ACCEPT") }

// LeadsToPorts returns true for the chains with a jump to published ports. A new rule there can move that jump.
func LeadsToPorts(table, chain string) bool {
	return table == "nat" && (chain == "PREROUTING" || chain == "OUTPUT")
}

// step is a change of one table that works without the steps after it.
type step struct {
	chainID          // the chain is that of stale
	lines   []string // for iptables-restore
	stale   []uint64 // handles of jumps, to delete when the lines have written their successors
}

func (f *Firewall) take(ctx context.Context, s step) error {
	lines := script{}
	lines.add(s.table, s.lines...)
	if err := f.write(ctx, lines); err != nil || len(s.stale) == 0 {
		return err
	}
	if err := nft.DeleteRules(f.family, s.table, s.chain, s.stale); err != nil {
		return fmt.Errorf("delete our rules in %s %s: %w", s.table, s.chain, err)
	}
	return nil
}

// removeJumps uses handles if there are any, because iptables finds no rule behind a
// native one.
func (b builtin) removeJumps(have []entry) step {
	s := step{chainID: b.chainID}
	for _, e := range have {
		switch {
		case !b.owns(e):
		case e.Handle != 0:
			s.stale = append(s.stale, e.Handle)
		default:
			s.lines = append(s.lines, "-D "+b.chain+" "+e.text)
		}
	}
	return s
}

// planJumps puts our jumps into a chain, and returns a fault for each missing one. A
// jump that only has to make way for a new foreign rule, or is doubled, is no fault.
func (b builtin) planJumps(d dialect, have []entry) (s step, faults []endpoint.Fault) {
	rest := slices.Clone(have) // two jumps can have the same target
	for _, jump := range b.jumps {
		if i := slices.IndexFunc(rest, func(e entry) bool { return e.is(jump) }); i >= 0 {
			rest = slices.Delete(rest, i, i+1)
		} else {
			fault := d.fault(b.chainID, endpoint.Missing, "the jump is missing: "+jump)
			_, fault.Args["target"], _ = strings.CutLast(jump, "-j ")
			faults = append(faults, fault)
		}
	}
	at := 0
	if b.table == "filter" {
		at = b.acceptFrom(have)
	} else if LeadsToPorts(b.table, b.chain) {
		at = b.publishFrom(have)
	}
	before := have[:at]
	if faults == nil && !slices.ContainsFunc(before, b.owns) {
		if doubled := slices.ContainsFunc(rest, b.owns); !doubled {
			return s, nil
		}
		at = slices.IndexFunc(have, b.owns) // the jumps keep their position
	}
	s = b.removeJumps(have)
	for _, e := range before {
		if b.owns(e) && e.Handle == 0 {
			at-- // deleted by now
		}
	}
	for i, jump := range b.jumps {
		s.lines = append(s.lines, fmt.Sprintf("-I %s %d %s", b.chain, at+i+1, jump))
	}
	return s, faults
}

// readBuiltins returns the rules of built-in chains, which are in the order of tables.
func (f *Firewall) readBuiltins(ctx context.Context, chains []builtin) (map[chainID][]entry, error) {
	if f.legacy {
		return f.readLegacyBuiltins(ctx, chains)
	}
	c, err := nlio.Netfilter.Open()
	if err != nil {
		return nil, fmt.Errorf("read the built-in chains: %w", err)
	}
	defer c.Close()
	all := map[chainID][]entry{}
	for _, b := range chains {
		rules, err := nft.Outlines(c, f.family, b.table, b.chain)
		if err != nil {
			return nil, err
		}
		for _, o := range rules {
			all[b.chainID] = append(all[b.chainID], entry{Outline: o})
		}
	}
	return all, nil
}

func (f *Firewall) readLegacyBuiltins(ctx context.Context, chains []builtin) (map[chainID][]entry, error) {
	lines := script{}
	for _, b := range chains {
		lines.add(b.table, "-S "+b.chain)
	}
	out, err := f.run(ctx, lines)
	if err != nil {
		return nil, fmt.Errorf("read the built-in chains: %w", err)
	}
	all := map[chainID][]entry{}
	var at chainID
	for line := range strings.SplitSeq(out, "\n") {
		if len(chains) > 0 && strings.HasPrefix(line, "-P "+chains[0].chain+" ") {
			at, chains = chains[0].chainID, chains[1:]
		} else if text, ok := strings.CutPrefix(line, "-A "+at.chain+" "); ok {
			all[at] = append(all[at], entry{parseRule(text).outline(), text})
		}
	}
	return all, nil
}
