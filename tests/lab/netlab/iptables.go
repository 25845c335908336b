package netlab

import (
	"os"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/suite"
)

// Ruleset returns all iptables rules, without counters.
func Ruleset(t *testing.T) string {
	t.Helper()
	var rules []string
	for line := range strings.Lines(Run(t, "iptables-save")) {
		if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, ":") {
			rules = append(rules, line)
		}
	}
	return strings.Join(rules, "")
}

// ChangeTable runs iptables commands in one step. Between two steps mknetd could repair a chain,
// and the kernel deletes only an empty one.
func ChangeTable(t *testing.T, table string, commands ...string) {
	t.Helper()
	Eventually(t, time.Minute, func() error { // iptables gives up if a repair crosses it
		_, err := Try("sh", "-c", `printf '%s\n' "$@" COMMIT | iptables-restore --wait --noflush`, "sh", "*"+table, strings.Join(commands, "\n"))
		return err
	})
}

// UseLegacy makes iptables and ip6tables the legacy version until the test ends.
func UseLegacy(t *testing.T) {
	suite.Root(t)
	tools := t.TempDir()
	for _, name := range strings.Fields("iptables iptables-restore iptables-save ip6tables ip6tables-restore ip6tables-save") {
		if err := os.Symlink("/usr/sbin/xtables-legacy-multi", tools+"/"+name); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", tools+":"+os.Getenv("PATH"))
}
