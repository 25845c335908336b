package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// Doctor runs `mknetd doctor` once, with all checks or the named ones. It returns one line
// for each finding: "check: what -> what to do".
func (n *Node) Doctor(t testing.TB, checks ...string) []string {
	t.Helper()
	cmd := exec.Command(n.Daemon, "doctor", "--config", n.Config, "--cni-conf-dir", n.Dir+"/net.d", "--cni-bin-dir", filepath.Dir(n.Programs.CNI), "-o", "json", "--check", strings.Join(checks, ","))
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
		time.Sleep(time.Second) // each run starts several programs
		return fmt.Errorf("doctor does not name %q, it finds %q", words, found)
	})
}

// DoctorExplains demands that doctor names the cause if a workload is offline. Call it after each
// damage to traffic. mknetd may repair that first: then the workload must be online again, doctor
// need not run, and the result is false.
func (n *Node) DoctorExplains(t testing.TB, workload *netlab.Namespace, cause string) (named bool) {
	t.Helper()
	targets := []string{netlab.InternetAddr}
	if slices.ContainsFunc(n.List(t), endpoint.Endpoint.DualStack) {
		targets = append(targets, netlab.InternetAddr6)
	}
	// ProbePing would hang if the damage stops its markers too. A late reply only costs a round.
	waitSeconds := 0.1
	silent := func(to string) bool {
		_, err := workload.Try("ping", "-n", "-c1", "-W", fmt.Sprint(waitSeconds), to)
		return err != nil
	}
	netlab.Eventually(t, Patience/3, func() error { // too short for the next audit
		if !slices.ContainsFunc(targets, silent) {
			return nil
		}
		waitSeconds = min(2*waitSeconds, 2)
		found := n.Doctor(t)
		if named = strings.Contains(strings.Join(found, "\n"), cause); !named {
			return fmt.Errorf("the workload is offline, but doctor does not name %q, it finds %q", cause, found)
		}
		return nil
	})
	return named
}

// DoctorSilent runs doctor once, and fails the test if it finds a fault. After damage, call
// AwaitRepair first.
func (n *Node) DoctorSilent(t testing.TB) {
	t.Helper()
	found := n.Doctor(t)
	// Many tests boot no child. If such a test has run for a minute, doctor is right to say so.
	if len(found) > 0 && slices.ContainsFunc(n.List(t), func(ep endpoint.Endpoint) bool {
		return ep.Mode.HasShim() && ep.Binding == nil && time.Since(ep.CreatedAt) > time.Minute
	}) {
		found = slices.DeleteFunc(found, func(line string) bool {
			return strings.Contains(line, "and no child uses it") || strings.Contains(line, "no child kernel uses its endpoint")
		})
	}
	if len(found) > 0 {
		t.Fatalf("doctor finds faults on a healthy node:\n%s", strings.Join(found, "\n"))
	}
}

// AwaitRepair waits until kernel and records agree, and mknetd's health has no cause. It is
// too short for the next audit, so the repair must have begun.
func (n *Node) AwaitRepair(t testing.TB) {
	t.Helper()
	netlab.Eventually(t, Patience/3, func() error {
		if left := n.Differences(t); len(left) > 0 {
			return fmt.Errorf("not repaired:\n%s", strings.Join(left, "\n"))
		}
		health, err := n.Client(t).Health(context.Background())
		if err == nil && len(health.Causes) > 0 {
			err = fmt.Errorf("not repaired: %+v", health.Causes)
		}
		return err
	})
}

// InstallNetwork writes the node's CNI network, with more keys, to where Doctor looks.
func (n *Node) InstallNetwork(t testing.TB, more map[string]any) {
	t.Helper()
	conf := map[string]any{"cniVersion": "1.1.0", "name": Network, "type": "mk-cni", "socket": n.Socket, "cacheDir": n.Dir + "/cache"}
	maps.Copy(conf, more)
	text, err := json.Marshal(conf)
	if err == nil {
		err = os.MkdirAll(n.Dir+"/net.d", 0o755)
	}
	if err == nil {
		err = os.WriteFile(n.Dir+"/net.d/10-mknet.conf", text, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Command runs a command, and returns its output whatever its exit status is.
func (n *Node) Command(args ...string) string {
	out, err := netlab.Try(n.Daemon, append(args, "--config", n.Config)...)
	return fmt.Sprintln(out, err)
}

// WantTrace runs one trace, which must have all the words.
func (n *Node) WantTrace(t *testing.T, from, to string, words ...string) {
	t.Helper()
	netlab.Contains(t, n.Command("trace", from, to), words...)
}
