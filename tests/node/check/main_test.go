// Package check tests `mknetd child check` with the real programs. Namespaces play its children, behind a script or
// behind the stand-in for kerf. tests/real/twokernel boots real kernels.
package check

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	kerf.Play()
	suite.Package("integration")
	netlab.Main(m)
}

// stepNames are part of the output that scripts read.
var stepNames = strings.Fields(`daemon add check two-attachments boot own-kernel bind traffic mtu transfer
	back-pressure forged-source sibling paused-shim killed-shim power-cut second-boot counters exit-status del
	second-round policy second-del inventory descriptors`)

// patience is for a whole check on a busy machine.
const patience = 5 * node.Patience

type step struct{ Name, Verdict, Detail string }

type result struct {
	Passed   bool
	Steps    []step
	Versions map[string]string

	BootSeconds, MegabitsPerSecond, RoundTripMilliseconds float64
}

// run is one `mknetd child check -o json`.
type run struct {
	*process.Process
	t      *testing.T
	node   *node.Node
	dir    string
	env    []string
	steps  []string // those that the check must play
	result result   // after ends
}

func newRun(t *testing.T, n *node.Node, env ...string) *run {
	dir, err := os.MkdirTemp(n.Dir, "check-")
	netlab.Must(t, err)
	return &run{t: t, node: n, dir: dir, steps: stepNames, env: append([]string{"VM=" + dir, "AGENT=" + n.Agent}, env...)}
}

func (r *run) arguments(more ...string) []string {
	common := []string{"child", "check", "--config", r.node.Config, "-o", "json", "--report", r.dir + "/report"}
	return slices.Concat(common, []string{"--transfer-time", "500ms"}, more)
}

// onMachine returns the arguments for the launcher machine.sh.
func (r *run) onMachine(flags ...string) []string {
	script, err := filepath.Abs("testdata/machine.sh")
	netlab.Must(r.t, err)
	return r.arguments(append(flags, "--agent", "unix://"+r.dir+"/agent.sock", "--", script, "{cmdline}")...)
}

func (r *run) start(flags ...string) *run {
	return r.startCommand(exec.Command(r.node.Daemon, r.onMachine(flags...)...))
}

func (r *run) startCommand(cmd *exec.Cmd) *run {
	out, err := os.Create(r.dir + "/stdout")
	netlab.Must(r.t, err)
	defer out.Close()
	cmd.Stdout = out
	cmd.Env = append(cmd.Environ(), r.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	r.Process, err = process.Start(r.dir+"/stderr", cmd)
	netlab.Must(r.t, err)
	r.t.Cleanup(func() {
		_ = r.Stop() // its status is the verdict
		if r.t.Failed() {
			r.t.Log(r.read("stderr"))
		}
	})
	return r
}

func (r *run) read(file string) string {
	text, _ := os.ReadFile(r.dir + "/" + file)
	return string(text)
}

// await waits for words in a file.
func (r *run) await(file, words string) {
	r.t.Helper()
	netlab.Await(r.t, r.Process, patience, func() error {
		if !strings.Contains(r.read(file), words) {
			return fmt.Errorf("%s lacks %q", file, words)
		}
		return nil
	})
}

// status waits for the exit status, as a shell shows it.
func (r *run) status() int {
	r.t.Helper()
	if !process.Until(patience, r.Ended) {
		r.t.Fatal("the check does not end")
	}
	if how := r.ProcessState.Sys().(syscall.WaitStatus); how.Signaled() {
		return 128 + int(how.Signal())
	}
	return r.ProcessState.ExitCode()
}

// ends waits for one of these statuses, and reads the result. That must always have all steps.
func (r *run) ends(statuses ...int) *run {
	r.t.Helper()
	status := r.status()
	if !slices.Contains(statuses, status) {
		r.t.Fatalf("the status is %d, want %v", status, statuses)
	}
	netlab.Must(r.t, json.Unmarshal([]byte(r.read("stdout")), &r.result))
	var names []string
	for _, s := range r.result.Steps {
		names = append(names, s.Name)
	}
	if !slices.Equal(names, r.steps) || r.result.Passed != (status == 0) {
		r.t.Fatalf("the result with the status %d is %+v", status, r.result)
	}
	return r
}

// passes checks a complete success.
func (r *run) passes() {
	r.t.Helper()
	r.ends(0)
	for _, name := range r.steps {
		r.want(name, "passed")
	}
	if min(r.result.BootSeconds, r.result.MegabitsPerSecond, r.result.RoundTripMilliseconds) <= 0 {
		r.t.Errorf("a figure is missing: %+v", r.result)
	}
}

func (r *run) want(name, verdict string, words ...string) {
	r.t.Helper()
	got := r.result.Steps[slices.Index(r.steps, name)]
	if got.Verdict != verdict {
		r.t.Errorf("the step %s has the verdict %q, want %q", name, got.Verdict, verdict)
	}
	netlab.Contains(r.t, got.Detail, words...)
}

// leftNothing checks the things that the node's own cleanup would hide. netlab checks the kernel and the processes.
func (r *run) leftNothing() {
	r.t.Helper()
	for _, ep := range r.node.List(r.t) {
		if strings.HasPrefix(ep.ContainerID, "check-") {
			r.t.Errorf("the endpoint %s is left", ep.ContainerID)
		}
	}
	for _, pattern := range []string{"/run/mknet-check-*", "/var/lib/cni/multikernel/[^.]*", r.dir + "/agent.sock"} {
		if left, _ := filepath.Glob(pattern); len(left) > 0 {
			r.t.Errorf("these files are left: %q", left)
		}
	}
}
