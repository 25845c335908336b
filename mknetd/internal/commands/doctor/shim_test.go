package doctor

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

const endMainThread = "DOCTOR_TEST_END_MAIN_THREAD"

// Go runs init in the main thread. The other threads of its runtime keep the process alive.
func init() {
	if os.Getenv(endMainThread) != "" {
		_, _, _ = unix.RawSyscall(unix.SYS_EXIT, 0, 0, 0)
	}
}

// /proc shows such a process as a zombie, but it has its descriptors, and mknetd waits for it.
func TestRuntimeWithoutMainThreadIsAlive(t *testing.T) {
	l := healthy(t)
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), endMainThread+"=1")
	netlab.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	proc, err := procfs.NewProc(cmd.Process.Pid)
	netlab.Must(t, err)
	var stat procfs.ProcStat
	netlab.Eventually(t, time.Minute, func() error {
		stat, err = proc.Stat()
		if err == nil && stat.State != "Z" {
			return fmt.Errorf("the main thread has the state %s", stat.State)
		}
		return err
	})
	ep := l.child(&endpoint.Process{PID: stat.PID, StartTime: stat.Starttime})
	if got := l.askShim(t.Context(), l.client, ep, time.Second).State; got != "alive" {
		t.Errorf("the shim is %s, want alive", got)
	}
}
