package cli

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// An operator's container has mknetd's socket, but the process IDs of mknetd's records mean nothing in it.
func TestCommandsInAnotherPIDNamespace(t *testing.T) {
	n := node.New(t)
	n.StartNames(t)
	n.BootWorkload(t, "multikernel", "kid", nil)
	outside := func(args ...string) string {
		args = append([]string{"--pid", "--fork", "--mount-proc", n.Daemon}, args...)
		out, _ := netlab.Try("unshare", append(args, "--config", n.Config)...) // a finding is status 1
		return out
	}
	lacks := func(text string, words ...string) {
		t.Helper()
		for _, word := range words {
			if strings.Contains(text, word) {
				t.Errorf("the output has %q:\n%s", word, text)
			}
		}
	}

	netlab.Contains(t, n.Command("endpoints"), "connected")
	listed := outside("endpoints")
	netlab.Contains(t, listed, "kid", "unknown")
	lacks(listed, "dead")

	if found := n.Doctor(t, "children"); len(found) > 0 {
		t.Errorf("doctor has a false alarm beside mknetd: %q", found)
	}
	children := outside("doctor", "--check", "children")
	netlab.Contains(t, children, "kid", "PID namespace")
	lacks(children, "has ended", "delete")

	text, err := os.ReadFile(n.Config)
	netlab.Must(t, err)
	netlab.Must(t, os.WriteFile(n.Config, append(text, "\nmetadataAddresses: [192.0.2.99]\n"...), 0o600))
	netlab.Contains(t, n.Command("doctor", "--check", "restart"), "restart mknetd: ", "reload the DNS proxy: ", "kill ")
	restart := outside("doctor", "--check", "restart")
	netlab.Contains(t, restart, "since mknetd has read", "PID namespace of mknetd", "PID namespace of the DNS proxy")
	lacks(restart, "kill ")
}
