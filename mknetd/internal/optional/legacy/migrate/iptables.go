package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/spec/endpoint"
)

const (
	oldMark   = `--comment "mknet shared"` // only release 0.1 wrote it
	fenceMark = "--comment mknet-upgrade"
)

// fence are rules in table mangle that drop all packets from and to endpoints. Packets that
// eBPF redirects between pods miss them, but old and new programs both judge those. The
// last rule only keeps conntrack running: without it the host would reset translated
// connections.
var fence = []string{
	fmt.Sprintf("PREROUTING -m devgroup --src-group %#x/%#x -m comment %s -j DROP", endpoint.AnyGroup, endpoint.AnyGroupMask, fenceMark),
	fmt.Sprintf("POSTROUTING -m devgroup --dst-group %#x/%#x -m comment %s -j DROP", endpoint.AnyGroup, endpoint.AnyGroupMask, fenceMark),
	"POSTROUTING -m conntrack --ctstate INVALID -m comment " + fenceMark,
}

// flavour is iptables-nft or iptables-legacy. Release 0.1 could be configured to use either.
type flavour struct {
	program string
	saved   string // output of iptables-save before the migration
}

func readFlavours(ctx context.Context) (all []flavour, err error) {
	for _, program := range []string{"iptables-nft", "iptables-legacy", "iptables"} {
		if _, err := exec.LookPath(program + "-save"); err != nil || program == "iptables" && len(all) > 0 {
			continue
		}
		if tables, _ := os.ReadFile("/proc/thread-self/net/ip_tables_names"); program == "iptables-legacy" && len(tables) == 0 {
			continue
		}
		saved, err := firewall.Execute(ctx, "", program+"-save")
		if err != nil {
			return nil, err
		}
		if hidden := incompatible().FindStringSubmatch(saved); hidden != nil && strings.Contains(saved, oldMark) {
			return nil, fmt.Errorf("%s cannot list table %s: move its native nft rules into a table of their own", program, hidden[1])
		}
		all = append(all, flavour{program, saved})
	}
	if len(all) == 0 {
		return nil, errors.New("iptables-save is missing (install the package iptables)")
	}
	return all, nil
}

var incompatible = lazyre.New("(?m)^# Table `(raw|mangle|security|nat|filter)' is incompatible")

// used returns true if the flavour has old rules, or the fence of an unfinished migration.
func (f flavour) used() bool {
	return strings.Contains(f.saved, oldMark) || strings.Contains(f.saved, fenceMark)
}

func (f flavour) restore(ctx context.Context, table, verb string, lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	script := "*" + table + "\n" + verb + strings.Join(lines, "\n"+verb) + "\nCOMMIT\n"
	_, err := firewall.Execute(ctx, script, f.program+"-restore", "--noflush", "-w", "5")
	return err
}

// raiseFence adds a fence even if there is one, because other rules may be before it by now.
func (f flavour) raiseFence(ctx context.Context) error {
	return f.restore(ctx, "mangle", "-I ", fence)
}

func (f flavour) removeFence(ctx context.Context) error {
	saved, err := firewall.Execute(ctx, "", f.program+"-save")
	if err != nil {
		return err
	}
	return f.restore(ctx, "mangle", "-D ", slices.DeleteFunc(linesAfter(saved, "-A "), func(rule string) bool { return !strings.Contains(rule, fenceMark) }))
}

func (f flavour) removeOldRules(ctx context.Context) error {
	for _, section := range strings.Split("\n"+f.saved, "\n*") {
		if table, text, _ := strings.Cut(section, "\n"); strings.Contains(text, oldMark) {
			if err := f.restore(ctx, table, "", removal(text)); err != nil {
				return err
			}
			stepDone().Here()
		}
	}
	return nil
}

var (
	endpointChain = lazyre.New(`^MK-[0-9a-f]{12}(-OUT|-IN)?$`)
	target        = lazyre.New(` -[jg] (\S+)$`)
)

// removal returns the lines that remove mknet from one saved table. A chain with the name of
// an endpoint's chain is foreign if it has rules, but none with our comment.
func removal(table string) []string {
	rules := linesAfter(table, "-A ")
	marked := map[string]bool{}
	for _, rule := range rules {
		chain, _, _ := strings.Cut(rule, " ")
		marked[chain] = marked[chain] || strings.Contains(rule, `--comment "`+endpoint.AliasPrefix)
	}
	var flush, jumps, remove []string
	ours := map[string]bool{}
	for _, line := range linesAfter(table, ":") {
		chain, _, _ := strings.Cut(line, " ")
		if mark, hasRules := marked[chain]; strings.HasPrefix(chain, "MKNET-") || endpointChain.MatchString(chain) && (mark || !hasRules) {
			ours[chain] = true
			flush, remove = append(flush, ":"+chain+" - [0:0]"), append(remove, "-X "+chain)
		}
	}
	for _, rule := range rules {
		chain, _, _ := strings.Cut(rule, " ")
		to := target().FindStringSubmatch(rule)
		if !ours[chain] && (strings.Contains(rule, oldMark) || to != nil && ours[to[1]]) {
			jumps = append(jumps, "-D "+rule)
		}
	}
	return slices.Concat(flush, jumps, remove)
}

// linesAfter returns the rest of each line that begins with prefix.
func linesAfter(text, prefix string) (list []string) {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			list = append(list, strings.TrimSpace(rest))
		}
	}
	return list
}
