package cli

import (
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestCompletion(t *testing.T) {
	n := node.New(t, node.PodPool)
	confineWeb(t, n)
	addReplica(t, n, "alloc-a")
	addReplica(t, n, "alloc-b")
	n.AddWorkload(t, "tap", "vm1", nil)
	netlab.Contains(t, netlab.Run(t, n.Daemon, "--help"), "\n  completion ", "\n  top ", "\n  addresses ")
	netlab.Run(t, "bash", "-ec", `. <("$0" completion bash); complete -p mknetd`, n.Daemon)
	want := func(command, rest, offers string) {
		t.Helper()
		args := append(strings.Fields("__complete "+command+" --config "+n.Config), strings.Split(rest, " ")...)
		out := netlab.Run(t, "sh", append([]string{"-c", `"$@" 2>&1`, "sh", n.Daemon}, args...)...)
		// Cobra's last lines tell the shell not to offer files.
		if got, _, ok := strings.Cut(out, ":4\n"); !ok || strings.Join(strings.Fields(got), " ") != offers {
			t.Errorf("%s %s: want %q, got\n%s", command, rest, offers, out)
		}
	}
	want("flows", "", "default/web vm1 web")
	want("flows", "vm1 ", "")
	want("flows", "--verdict ", "allow deny")
	want("trace", "vm1 w", "web")
	want("addresses", "v", "vm1")
	want("policy set", "all", "alloc-a alloc-b")
	want("policy get", "sg ", "web")
	want("policy delete", "s", "securitygroup/web")
	want("endpoints", "-o ", "json table wide yaml")
	want("endpoints", "--network ", "mknet")
	want("endpoints", "--policy ", "none own web")
	want("top", "--sort d", "denials drops")
	want("doctor", "--check config,dae", "config,daemon")

	n.Pause(t)
	want("flows", "", "")
	n.Signal(syscall.SIGCONT)
	n.Stop(t)
	want("flows", "", "")
	want("flows", "--verdict a", "allow")
}
