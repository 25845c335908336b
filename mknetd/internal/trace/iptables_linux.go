package trace

// This file reads the output of iptables. All other code decides by the fields of a hop.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"mknet/internal/linux/nlio"
	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/nft"
)

// inIPTables reports whether a rule is in one of the tables that iptables uses.
func inIPTables(h hop) bool { return nft.OfIPTables(h.Family, h.Table) }

// listChain returns the rules of a chain by their handles, as `iptables -S` prints them. It returns nil if iptables
// cannot print the chain, as with most rules that nft has written.
func listChain(ctx context.Context, f family, table, chain string) map[uint64]string {
	handles, err := nft.Handles(nlio.Netfilter, f.Family, table, chain)
	lines, errList := run(ctx, f.iptables, "-t", table, "-S", chain)
	prefix := "-A " + chain + " "
	lines = slices.DeleteFunc(lines, func(l string) bool { return !strings.HasPrefix(l, prefix) })
	if err != nil || errList != nil || len(lines) != len(handles) {
		return nil
	}
	texts := map[uint64]string{}
	for i, handle := range handles {
		texts[handle] = fmt.Sprintf("rule %d: %s", i+1, lines[i][len(prefix):])
	}
	return texts
}

// legacyRule is a rule or a policy of legacy iptables.
type legacyRule struct{ table, chain, text string }

// counters returns the packet counters that `iptables-save -c` prints. Legacy iptables cannot trace single packets.
func counters(ctx context.Context, program string) (map[legacyRule]uint64, error) {
	lines, err := run(ctx, program+"-save", "-c")
	out, table := map[legacyRule]uint64{}, ""
	for _, l := range lines {
		var chain string
		var packets, bytes uint64
		if name, is := strings.CutPrefix(l, "*"); is {
			table = name
		} else if n, _ := fmt.Sscanf(l, ":%s DROP [%d:%d]", &chain, &packets, &bytes); n == 3 {
			out[legacyRule{table, chain, "policy -j DROP"}] = packets
		} else if n, _ := fmt.Sscanf(l, "[%d:%d] -A %s", &packets, &bytes, &chain); n == 3 {
			_, text, _ := strings.Cut(l, " -A "+chain+" ")
			out[legacyRule{table, chain, text}] += packets
		}
	}
	return out, err
}

// freeText matches a comment, and each other string that iptables-save has quoted (xtables_save_string).
var freeText = lazyre.New(`(?: --comment)? "(?:\\.|[^"\\])*"?| --comment \S+`)

// target returns the word after -j, or "".
func (r legacyRule) target() string {
	_, rest, _ := strings.Cut(freeText().ReplaceAllString(" "+r.text, ""), " -j ")
	target, _, _ := strings.Cut(rest, " ")
	return target
}

// isLegacy reports whether `iptables -V` names the legacy backend.
func isLegacy(ctx context.Context) bool {
	out, err := run(ctx, "iptables", "-V")
	return err != nil || !strings.Contains(out[0], "nf_tables")
}

// run returns the lines that a program prints.
func run(ctx context.Context, argv ...string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, nft.AnswerTime)
	defer cancel()
	out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", strings.Join(argv, " "), err)
	}
	return strings.Split(string(out), "\n"), nil
}

// legacyProgram returns the program that reads the host's tables of legacy iptables, or "" if it has none.
func legacyProgram(f family, isDefault bool) string {
	if isDefault {
		return f.iptables
	}
	names, _ := os.ReadFile("/proc/thread-self/net/" + strings.Replace(f.iptables, "tables", "_tables_names", 1))
	if _, err := exec.LookPath(f.iptables + "-legacy-save"); err != nil || len(names) == 0 {
		return ""
	}
	return f.iptables + "-legacy"
}
