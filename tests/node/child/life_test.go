package child

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// supervisor returns the PID of the process that holds the child's namespace.
func supervisor(t *testing.T, v *vm) int {
	var pid int
	_, err := fmt.Sscanf(v.endpoint().Namespace.Path, "/proc/%d/", &pid)
	netlab.Must(t, err)
	return pid
}

func testSignalsLeaveNothing(t *testing.T, n *node.Node) {
	for _, c := range []struct {
		name   string
		signal syscall.Signal
		group  bool // the whole job gets it, as from a terminal
	}{
		{"Ctrl-C", syscall.SIGINT, true},
		{"a closed terminal", syscall.SIGHUP, true},
		{"SIGTERM", syscall.SIGTERM, false},
		{"SIGKILL", syscall.SIGKILL, false},
		{"SIGKILL to the job", syscall.SIGKILL, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			// The command leaves the job, as the helper of a launcher may.
			const script = `exec setsid --wait sh -c 'echo $$ >"$VM/command.pid"; exec sleep 600'`
			// To open a port, the supervisor changes its user for a moment.
			v := newVM(t, n, "web").boot(script, "-p", "8080:80")
			shim := v.awaitOnline().Binding.Shim.PID
			command := v.pid("command.pid")
			parent := supervisor(t, v)
			target := v.Cmd.Process.Pid
			if c.group {
				target = -target
			}
			netlab.Must(t, syscall.Kill(target, c.signal))
			v.ends(128 + int(c.signal))
			if c.signal == syscall.SIGKILL {
				awaitEnd(t, "the supervisor", parent)
			}
			v.leftNothing()
			if runs(shim) || runs(command) || runs(parent) {
				t.Errorf("still running: shim %t, command %t, supervisor %t", runs(shim), runs(command), runs(parent))
			}
		})
	}
}

func TestStubbornLauncherIsKilled(t *testing.T) {
	n := node.New(t)
	v := newVM(t, n, "web")
	const launcher = `trap "" TERM; sleep 600 & echo $! >"$VM/helper.pid"; wait`
	v.start("--agent", v.agentURL(), "--", "sh", "-c", launcher, "{cmdline}")
	helper := v.pid("helper.pid")
	v.Signal(syscall.SIGTERM)
	v.ends(143)
	v.leftNothing()
	if runs(helper) {
		t.Error("the launcher's helper still runs")
	}
}

func testKilledSupervisorLeavesNothing(t *testing.T, n *node.Node) {
	v := newVM(t, n, "web").boot("")
	ep := v.awaitOnline()
	agent := v.pid("agent.pid")
	netlab.Must(t, syscall.Kill(supervisor(t, v), syscall.SIGKILL))
	v.ends(125, "supervisor", "was killed")
	if runs(agent) || runs(ep.Binding.Shim.PID) {
		t.Error("the child or its shim still runs")
	}
	n.WaitGone(t, ep)
	v.boot("true").ends(0)
}

func TestChildOutlivesShimAndDaemon(t *testing.T) {
	n := node.New(t)
	v := newVM(t, n, "web").boot(`until [ -e "$VM/end" ]; do sleep 0.1; done; exit 3`)
	ep := v.awaitOnline()
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		shim := v.endpoint().Binding.Shim.PID
		netlab.Must(t, syscall.Kill(shim, signal))
		awaitEnd(t, "the shim", shim)
		v.awaitPing(ep)
	}

	// The next shim has to wait for mknetd.
	shim := v.endpoint().Binding.Shim.PID
	n.Kill(t)
	v.awaitPing(ep)
	netlab.Must(t, syscall.Kill(shim, syscall.SIGKILL))
	awaitEnd(t, "the shim", shim)
	n.Start(t)
	v.awaitPing(ep)

	// So has the report.
	n.Stop(t)
	netlab.Must(t, os.WriteFile(v.dir+"/end", nil, 0o600))
	awaitEnd(t, "the agent", v.pid("agent.pid"))
	n.Start(t)
	v.ends(3, "gets a new mk-shim")
	v.leftNothing()
	if launches := strings.Count(v.read("launches"), "\n"); launches != 1 {
		t.Errorf("the launcher has run %d times", launches)
	}
}

func testRebootInPlaceGetsANewToken(t *testing.T, n *node.Node) {
	v := newVM(t, n, "web").boot("")
	ep := v.awaitOnline()
	const boots = 3
	for boot := 2; boot <= boots; boot++ {
		netlab.Must(t, os.WriteFile(v.dir+"/reboot", nil, 0o600))
		netlab.Must(t, syscall.Kill(v.pid("agent.pid"), syscall.SIGKILL))
		v.await("stderr", "is online with the address "+ep.Address.String(), boot)
		v.awaitPing(ep)
	}
	netlab.Contains(t, v.read("stderr"), "has rebooted")
	seen := map[string]bool{}
	for word := range strings.FieldsSeq(v.read("launches")) {
		if strings.HasPrefix(word, "mknet.token=") || strings.HasPrefix(word, "mknet.generation=") {
			seen[word] = true
		}
	}
	if len(seen) != 2*boots || v.endpoint().Generation != ep.Generation {
		t.Errorf("want one endpoint, and %d tokens and generations:\n%s", boots, v.read("launches"))
	}
}

func testHangingChildIsReported(t *testing.T, n *node.Node) {
	v := newVM(t, n, "web").boot("")
	ep := v.awaitOnline()
	agent := v.pid("agent.pid")
	netlab.Must(t, process.Pause(agent))
	v.await("stderr", "child web is offline: ", 1)
	netlab.Must(t, syscall.Kill(agent, syscall.SIGCONT))
	v.await("stderr", "child web is online", 2)
	v.awaitPing(ep)
}

func TestEndsOfAChild(t *testing.T) {
	n := node.New(t, "shimGrace: 1s")
	t.Run("its command is missing", func(t *testing.T) {
		v := newVM(t, n, "missing")
		v.start("--agent", v.agentURL(), "--", script(t, "vmm.sh"), "{cmdline}", "/no/such/program").ends(127)
		v.leftNothing()
	})
	t.Run("it crashes", func(t *testing.T) {
		v := newVM(t, n, "crash").boot("")
		v.awaitOnline()
		netlab.Must(t, syscall.Kill(v.pid("agent.pid"), syscall.SIGKILL))
		v.ends(122, "has crashed", "the launcher has ended with status 0")
		v.leftNothing()
	})
	t.Run("it crashes while its command runs", func(t *testing.T) {
		v := newVM(t, n, "job").boot("exec sleep 600")
		v.awaitOnline()
		netlab.Must(t, syscall.Kill(v.pid("agent.pid"), syscall.SIGKILL))
		v.ends(122, "has crashed")
		v.leftNothing()
	})
	t.Run("it shuts down", func(t *testing.T) {
		v := newVM(t, n, "down").boot("")
		v.awaitPing(v.awaitOnline())
		netlab.Must(t, syscall.Kill(v.pid("agent.pid"), syscall.SIGTERM))
		v.ends(0, "has shut down")
		v.leftNothing()
	})
	t.Run("an operator deletes its endpoint", func(t *testing.T) {
		v := newVM(t, n, "deleted").boot("")
		ep := v.awaitOnline()
		_, _ = n.Client(t).DeleteEndpoint(t.Context(), ep.Generation) // mknetd postpones it
		v.ends(125, "has lost its endpoint")
		v.leftNothing()
	})
	t.Run("its launcher fails", func(t *testing.T) {
		v := newVM(t, n, "failed")
		v.start("--agent", v.agentURL(), "--", "sh", "-c", "exit 0", "{cmdline}")
		v.ends(125, "the launcher has ended with status 0, and the child was never online")
		v.leftNothing()
	})
	t.Run("it has no agent", func(t *testing.T) {
		v := newVM(t, n, "silent")
		v.start("--agent", v.agentURL(), "--boot-timeout", "1s", "--", "sh", "-c", "exec sleep 600", "{cmdline}")
		v.ends(125, "is not online after 1s", "mknetd child initrd")
		v.leftNothing()
	})
}
