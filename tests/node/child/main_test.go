// Package child tests `mknetd child run` with the real programs. A script in testdata plays the launcher,
// tests/lab/kerf plays kerf, and namespaces play the kernel. tests/real/twokernel boots real ones.
package child

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	kerf.Play()
	playFileServer()
	if len(os.Args) > 1 && os.Args[1] == "--config-file" {
		playFirecracker(os.Args[2])
	}
	if len(os.Args) > 2 && os.Args[1] == tapVMMFlag {
		playTapVMM(os.Args[2], os.Args[3:])
	}
	suite.Package("integration")
	netlab.Main(m)
}

// vm is the directory of one child, and its `mknetd child run`.
type vm struct {
	*process.Process
	t    *testing.T
	node *node.Node
	name string
	dir  string
	env  []string
}

func newVM(t *testing.T, n *node.Node, name string) *vm {
	t.Helper()
	dir, err := os.MkdirTemp(n.Dir, "vm-")
	netlab.Must(t, err)
	env := []string{"VM=" + dir, "AGENT=" + n.Agent, "VMM=" + script(t, "vmm.sh"), "no_proxy=*"}
	return &vm{t: t, node: n, name: name, dir: dir, env: env}
}

func script(t *testing.T, name string) string {
	path, err := filepath.Abs("testdata/" + name)
	netlab.Must(t, err)
	return path
}

func (v *vm) agentURL() string { return "unix://" + v.dir + "/agent.sock" }

// boot starts a child that runs a shell command, or none.
func (v *vm) boot(command string, flags ...string) *vm {
	args := append(flags, "--agent", v.agentURL(), "--", script(v.t, "vmm.sh"), "quiet {cmdline}")
	if command != "" {
		args = append(args, "sh", "-c", command)
	}
	return v.start(args...)
}

func (v *vm) start(args ...string) *vm {
	return v.startCommand(exec.Command(v.node.Daemon, v.arguments(args...)...))
}

func (v *vm) arguments(args ...string) []string {
	return append([]string{"child", "run", "--config", v.node.Config, v.name}, args...)
}

// startCommand starts it as a shell starts a job: in a process group of its own.
func (v *vm) startCommand(cmd *exec.Cmd) *vm {
	v.t.Helper()
	out, err := os.Create(v.dir + "/stdout")
	netlab.Must(v.t, err)
	defer out.Close()
	cmd.Stdout = out
	cmd.Env = append(cmd.Environ(), v.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	p, err := process.Start(v.dir+"/stderr", cmd)
	netlab.Must(v.t, err)
	v.Process = p
	v.t.Cleanup(func() {
		_ = p.Stop() // its status is the child's
		if v.t.Failed() {
			v.t.Logf("child %s:\n%s%s", v.name, v.read("stdout"), v.read("stderr"))
		}
	})
	return v
}

func (v *vm) read(file string) string {
	text, _ := os.ReadFile(v.dir + "/" + file)
	return string(text)
}

// await waits until a file has the words so many times.
func (v *vm) await(file, words string, times int) {
	v.t.Helper()
	netlab.Await(v.t, v.Process, node.Patience, func() error {
		if strings.Count(v.read(file), words) < times {
			return fmt.Errorf("%s lacks %q", file, words)
		}
		return nil
	})
}

func (v *vm) awaitOnline() endpoint.Endpoint {
	v.t.Helper()
	v.await("stderr", "child "+v.name+" is online", 1)
	return v.endpoint()
}

func (v *vm) endpoint() endpoint.Endpoint {
	v.t.Helper()
	for _, ep := range v.node.List(v.t) {
		if ep.ContainerID == v.name {
			return ep
		}
	}
	v.t.Fatalf("%s has no endpoint", v.name)
	return endpoint.Endpoint{}
}

func (v *vm) pid(file string) int {
	v.t.Helper()
	v.await(file, "\n", 1)
	pid, err := strconv.Atoi(strings.TrimSpace(v.read(file)))
	netlab.Must(v.t, err)
	return pid
}

// awaitPing waits until the running agent's kernel reaches its gateway.
func (v *vm) awaitPing(ep endpoint.Endpoint) {
	v.t.Helper()
	netlab.Await(v.t, v.Process, node.Patience, func() error {
		_, err := netlab.TryIn(fmt.Sprintf("/proc/%d/ns/net", v.pid("agent.pid")), "ping", "-c1", "-W1", ep.Gateway.String())
		return err
	})
}

// ends waits for the exit status, and checks the messages.
func (v *vm) ends(status int, words ...string) {
	v.t.Helper()
	if !process.Until(node.Patience, v.Ended) {
		v.t.Fatal("child run does not end")
	}
	if got := v.status(); got != status {
		v.t.Errorf("child run has ended with status %d, want %d", got, status)
	}
	netlab.Contains(v.t, v.read("stderr"), words...)
}

// status returns the exit status as a shell shows it.
func (v *vm) status() int {
	if how := v.ProcessState.Sys().(syscall.WaitStatus); how.Signaled() {
		return 128 + int(how.Signal())
	}
	return v.ProcessState.ExitCode()
}

// leftNothing checks what must hold as soon as `child run` has ended. netlab checks the kernel.
func (v *vm) leftNothing() {
	v.t.Helper()
	for _, ep := range v.node.List(v.t) {
		if ep.ContainerID == v.name {
			v.t.Errorf("the endpoint is left, %s", ep.Status())
		}
	}
	if pid, err := strconv.Atoi(strings.TrimSpace(v.read("agent.pid"))); err == nil && runs(pid) {
		v.t.Error("the child still runs")
	}
	if _, err := os.Stat(v.dir + "/agent.sock"); err == nil {
		v.t.Error("the child's socket is left")
	}
}

func runs(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

func awaitEnd(t *testing.T, what string, pid int) {
	t.Helper()
	if !process.Until(node.Patience, func() bool { return !runs(pid) }) {
		t.Errorf("%s (pid %d) still runs", what, pid)
	}
}
