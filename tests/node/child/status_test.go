package child

import (
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A service manager also signals the launcher, which ends with 0. On a busy host, the supervisor can
// be done before the user's process has passed the signal on.
func TestInterruptedChildIsNoSuccess(t *testing.T) {
	v := newVM(t, node.New(t), "web").boot("")
	v.awaitOnline()
	parent := supervisor(t, v)
	netlab.Must(t, v.Pause())
	netlab.Must(t, syscall.Kill(-v.Cmd.Process.Pid, syscall.SIGINT))
	launcher := strings.TrimSpace(netlab.Output(t, "ps", "-o", "ppid=", "-p", strconv.Itoa(v.pid("agent.pid"))))
	netlab.Run(t, "sh", "-c", "kill -INT "+launcher)
	awaitEnd(t, "the supervisor", parent)
	v.Signal(syscall.SIGCONT)
	v.ends(130)
	v.leftNothing()
}

// A shell leaves its jobs to the program that it becomes, also the tee of `2> >(tee log)`.
func testJobsOfTheCallerRunOn(t *testing.T, n *node.Node) {
	boot := func(t *testing.T, name string, command ...string) *vm {
		v := newVM(t, n, name)
		args := []string{"-c", `sleep 600 & echo $! >"$VM/job.pid"; exec "$0" "$@"`, n.Daemon}
		args = append(args, v.arguments("--agent", v.agentURL(), "--", script(t, "vmm.sh"), "{cmdline}")...)
		v.startCommand(exec.Command("sh", append(args, command...)...))
		job := v.pid("job.pid")
		t.Cleanup(func() {
			if !runs(job) {
				t.Fatal("child run has ended a job of its caller")
			}
			netlab.Must(t, syscall.Kill(job, syscall.SIGKILL))
		})
		return v
	}
	t.Run("the command ends", func(t *testing.T) {
		v := boot(t, "ended", "true")
		v.ends(0)
	})
	t.Run("the supervisor is killed", func(t *testing.T) {
		v := boot(t, "killed")
		ep := v.awaitOnline()
		netlab.Must(t, syscall.Kill(supervisor(t, v), syscall.SIGKILL))
		v.ends(125, "was killed")
		if runs(v.pid("agent.pid")) {
			t.Error("the child still runs")
		}
		n.WaitGone(t, ep)
	})
}
