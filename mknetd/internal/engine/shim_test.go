package engine

import (
	"errors"
	"log/slog"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/process"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// sleeper starts an idle process and returns its identity.
func sleeper(t *testing.T) (*exec.Cmd, endpoint.Process) {
	t.Helper()
	return sleeperAt(t, "sleep")
}

func sleeperAt(t *testing.T, program string) (*exec.Cmd, endpoint.Process) {
	t.Helper()
	cmd := exec.Command(program, "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	proc, err := procfs.NewProc(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	stat, err := proc.Stat()
	if err != nil {
		t.Fatal(err)
	}
	return cmd, endpoint.Process{PID: cmd.Process.Pid, StartTime: stat.Starttime}
}

func attached(shim endpoint.Process) endpoint.Endpoint {
	return endpoint.Endpoint{
		Generation: endpoint.NewGeneration(),
		State:      endpoint.Ready,
		Binding:    &endpoint.Binding{Shim: &shim},
	}
}

// The name mk-shim does not make a process one.
func TestOtherProgramIsNotKilled(t *testing.T) {
	named := filepath.Join(t.TempDir(), "mk-shim")
	netlab.Run(t, "cp", "/bin/sleep", named)
	cmd, who := sleeperAt(t, named)
	ep := attached(who)
	e := &evictor{log: slog.New(slog.DiscardHandler)}
	e.finishEviction(e.beginEviction(ep, endpoint.Process{}), 0)
	if liveShim(ep) == nil {
		t.Fatal("the process was killed")
	}
	netlab.Must(t, cmd.Process.Kill())
	netlab.Must(t, unix.Waitid(unix.P_PID, who.PID, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil))
	if liveShim(ep) != nil {
		t.Error("a zombie is alive, although its descriptors are closed")
	}
}

func TestProcessOfAnotherStartTimeIsGone(t *testing.T) {
	_, who := sleeper(t)
	reused := who
	reused.StartTime++
	if process.Lives(reused) {
		t.Error("another process has the ID, and the first one counts as running")
	}
	e := &evictor{log: slog.New(slog.DiscardHandler)}
	e.finishEviction(&eviction{ep: attached(reused), shim: reused}, 0)
	if !process.Lives(who) {
		t.Error("the other process was killed")
	}
}

func TestProcessThatEndedIsGone(t *testing.T) {
	cmd, who := sleeper(t)
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if process.Lives(who) {
		t.Error("it is running")
	}
}

// Without a free descriptor mknetd cannot check a process. It counts as running.
func TestShimIsAliveWithoutDescriptors(t *testing.T) {
	_, who := sleeper(t)
	for spare := range 2 {
		restore := netlab.Exhaust(t, spare)
		_, err := process.Open(who)
		live := liveShim(attached(who))
		restore()
		if !errors.Is(err, unix.EMFILE) || live == nil {
			t.Errorf("%d descriptors to spare: %v, live shim %v; want EMFILE and the shim", spare, err, live)
		}
	}
}

// No process would ever use or undo such a BIND.
func TestBindOfAnEndedCallerIsRefused(t *testing.T) {
	e := kernelEngine(t, func(string, string) {})
	sandbox := endpoint.Sandbox{ID: "s", Generation: "g1"}
	request := api.ProvisionRequest{Sandbox: sandbox}
	request.Attachment = endpoint.Attachment{Network: "n", ContainerID: "c", IfName: "eth0"}
	request.Mode = endpoint.Multikernel
	cmd, who := sleeper(t)
	made, err := e.Provision(t.Context(), request, who)
	netlab.Must(t, err)
	gen := made.Endpoint.Generation
	netlab.Must(t, e.Unbind(t.Context(), gen, api.UnbindRequest{Sandbox: sandbox}, endpoint.Process{}))
	netlab.Must(t, cmd.Process.Kill())
	_ = cmd.Wait() // killed

	_, err = e.Bind(t.Context(), api.BindRequest{Selector: api.Selector{Generation: gen}, Sandbox: sandbox}, nil, who)
	if api.CodeOf(err) != api.FailedPrecondition {
		t.Errorf("BIND: got %v, want FAILED_PRECONDITION", err)
	}
	_, err = e.Release(t.Context(), api.ReleaseRequest{Generation: gen, Sandbox: sandbox}, endpoint.Process{})
	netlab.Must(t, err)
}
