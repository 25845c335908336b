package firewall

import (
	"context"
	"strings"
	"time"

	"mknet/spec/endpoint"
)

// Layout says where the rules of one family are on a host, and which program prints them.
type Layout struct {
	dialect
	program string // as an operator types it
	guard   string // see Firewall.guard
	routed  bool   // see Config.Routed6
}

// UsualLayout returns the layout on another machine, whose mknetd has this flavour.
func UsualLayout(f endpoint.Family, flavour string) Layout {
	return Layout{dialect: dialects[f], program: Command(f) + "-" + flavour, guard: "security"}
}

// layoutWait is short, because an operator must see an endpoint also while iptables hangs.
const layoutWait = 3 * time.Second

// FindLayout reads the layout of this host, whose mknetd has this flavour. It needs no Firewall and
// changes nothing. If it cannot read the rules, it assumes the usual layout.
func FindLayout(ctx context.Context, f endpoint.Family, flavour string) Layout {
	ctx, cancel := context.WithTimeout(ctx, layoutWait)
	defer cancel()
	l := UsualLayout(f, flavour)
	version, err := execute(ctx, "", l.command, "--version")
	if err == nil && strings.Contains(version, "nf_tables") == (flavour == "nft") {
		l.program = l.command
	}
	succeeds := func(args ...string) bool {
		_, err := execute(ctx, "", l.program, append([]string{"-w", waitSeconds}, args...)...)
		return err == nil
	}
	if !succeeds("-t", "security", "-S", "MKNET-TO") && succeeds("-t", "mangle", "-S", "MKNET-TO") {
		l.guard = "mangle"
	}
	l.routed = f == endpoint.IPv6 && succeeds("-t", "nat", "-C", natRoot, "-j", "RETURN")
	return l
}

// list returns a command that prints the rules of a chain with their counters.
func (l Layout) list(table, chain string) string {
	return l.program + " -t " + table + " -v -S " + chain
}

// ShowFilter returns the commands that follow an endpoint's packets through the table filter.
func (l Layout) ShowFilter(ep endpoint.Endpoint) []string {
	pass := l.list("filter", "MKNET-PASS")
	if ep.Mode.IsPod() {
		return []string{pass}
	}
	jump := l.leafRules(ep)[0]
	return []string{l.list(jump.table, jump.chain), l.list("filter", ep.Generation.Chain()), pass}
}

// ShowVerdicts returns the commands that print the rules that drop an endpoint's packets.
func (l Layout) ShowVerdicts(ep endpoint.Endpoint) []string {
	commands := []string{
		l.list("raw", "MKNET-PRE"),
		l.list(l.guard, "MKNET-NEW"),
		l.list(l.guard, "MKNET-FROM"),
		l.list(l.guard, "MKNET-IN"),
	}
	if ep.Mode.IsChild() {
		commands = append(commands, l.list(l.guard, "MKNET-TO"))
	}
	return commands
}

// ShowNAT returns the commands that print the rules that replace an endpoint's source address. It
// returns none if the endpoint's packets keep their address.
func (l Layout) ShowNAT(ep endpoint.Endpoint) []string {
	first := natRoot
	switch {
	case l.routed, ep.Mode.IsPod() && !ep.IPMasq:
		return nil
	case ep.Mode.IsChild():
		first = l.leafRules(ep)[1].chain
	}
	if ep.Guest.IsClone() {
		return []string{l.list("nat", first), l.list("nat", randomChain)}
	}
	return []string{l.list("nat", first), l.list("nat", "MKNET-MASQUERADE")}
}
