package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mknet/tests/netlab"
)

// Doctor runs `mknetd doctor` once, with all checks or the named ones. It returns one line
// for each finding: "check: what -> what to do".
func (n *Node) Doctor(t testing.TB, checks ...string) []string {
	t.Helper()
	cmd := exec.Command(n.Daemon, "doctor", "--config", n.Config, "--cni-conf-dir", n.Dir+"/net.d", "-o", "json", "--check", strings.Join(checks, ","))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	var found []struct{ Check, What, Do string }
	if json.Unmarshal(out, &found) != nil || cmd.ProcessState.ExitCode() != min(len(found), 1) {
		t.Fatalf("mknetd doctor must list its findings, and exit with 1 if there are any: %v\n%s%s", err, out, &stderr)
	}
	var lines []string
	for _, f := range found {
		lines = append(lines, f.Check+": "+f.What+" -> "+f.Do)
	}
	return lines
}

// DoctorNames waits until one finding of doctor has all the words. If mknetd would repair
// the fault first, configure "auditInterval: 0s".
func (n *Node) DoctorNames(t testing.TB, words ...string) {
	t.Helper()
	netlab.Eventually(t, Patience, func() error {
		found := n.Doctor(t)
		for _, line := range found {
			if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
				return nil
			}
		}
		return fmt.Errorf("doctor does not name %q, it finds %q", words, found)
	})
}

// DoctorSilent waits until doctor finds nothing. It does not wait for the next audit, only
// for a repair that has begun.
func (n *Node) DoctorSilent(t testing.TB) {
	t.Helper()
	netlab.Eventually(t, Patience/3, func() error {
		if found := n.Doctor(t); len(found) > 0 {
			return fmt.Errorf("doctor finds faults on a healthy node:\n%s", strings.Join(found, "\n"))
		}
		return nil
	})
}
