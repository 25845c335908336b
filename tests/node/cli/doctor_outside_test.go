package cli

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

var inContainer = []string{"unshare", "--pid", "--fork", "--kill-child", "--mount-proc"}

// commandBehind runs a command of mknetd behind a wrapper. It ignores the status, which is 1 for a finding.
func commandBehind(wrapper []string, n *node.Node, args ...string) string {
	line := slices.Concat(wrapper, []string{n.Daemon}, args, []string{"--config", n.Config})
	out, _ := netlab.Try(line[0], line[1:]...)
	return out
}

// needRestart changes a key that both mknetd and the DNS proxy read only at their start.
func needRestart(t *testing.T, n *node.Node) {
	text, err := os.ReadFile(n.Config)
	netlab.Must(t, err)
	netlab.Must(t, os.WriteFile(n.Config, append(text, "\nmetadataAddresses: [192.0.2.99]\n"...), 0o600))
}

func wantWithout(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if strings.Contains(text, word) {
			t.Errorf("the output has %q:\n%s", word, text)
		}
	}
}

// An operator's container has mknetd's socket, but the process IDs of mknetd's records mean nothing in it.
func TestCommandsInAnotherPIDNamespace(t *testing.T) {
	n := node.New(t)
	n.StartNames(t)
	n.BootWorkload(t, "multikernel", "kid", nil)

	netlab.Contains(t, n.Command("endpoints"), "connected")
	listed := commandBehind(inContainer, n, "endpoints")
	netlab.Contains(t, listed, "kid", "unknown")
	wantWithout(t, listed, "dead")

	if found := n.Doctor(t, "children"); len(found) > 0 {
		t.Errorf("doctor has a false alarm beside mknetd: %q", found)
	}
	children := commandBehind(inContainer, n, "doctor", "--check", "children")
	netlab.Contains(t, children, "cannot see", "kid", "PID and mount namespaces of mknetd")
	wantWithout(t, children, "has ended", "delete")

	needRestart(t, n)
	netlab.Contains(t, n.Command("doctor", "--check", "restart"), "restart mknetd: ", "reload the DNS proxy: ", "kill ")
	restart := commandBehind(inContainer, n, "doctor", "--check", "restart")
	netlab.Contains(t, restart, "restart mknetd in its own PID namespace", "restart the DNS proxy in its own")
	wantWithout(t, restart, "kill ")
}

func TestDoctorForADaemonInAContainer(t *testing.T) {
	n := node.New(t)
	n.Stop(t)
	line := slices.Concat(inContainer, []string{n.Daemon, "serve", "--config", n.Config})
	serve := exec.Command(line[0], line[1:]...)
	container, err := process.StartReady(n.Dir+"/container.log", serve, process.Answers(n.Socket))
	netlab.Must(t, err)
	defer func() {
		container.Kill()
		netlab.Run(t, "flock", n.Dir+"/state/lock", "true") // mknetd ends after unshare
		n.Start(t)
	}()
	needRestart(t, n)

	namespaces := fmt.Sprintf("/proc/%d/ns/", container.Process.Pid)
	withoutProc := []string{"nsenter", "--pid=" + namespaces + "pid_for_children"}
	for _, wrapper := range [][]string{nil, withoutProc} {
		advice := commandBehind(wrapper, n, "doctor", "--check", "restart")
		netlab.Contains(t, advice, "restart mknetd in its own PID namespace")
		wantWithout(t, advice, "kill ")
	}
	inside := slices.Concat(withoutProc, []string{"--mount=" + namespaces + "mnt"})
	netlab.Contains(t, commandBehind(inside, n, "doctor", "--check", "restart"), "restart mknetd: ", "kill ")
}
