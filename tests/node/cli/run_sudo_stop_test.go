package cli

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// With use_pty, sudo copies the job's output, and does not exit before the terminal has taken it.
func TestSignalEndsAJobBehindSudoOnAStoppedTerminal(t *testing.T) {
	suite.Slow(t)
	d := newDesk(t)
	_, device := netlab.Terminal(t)
	netlab.Must(t, device.Chown(devID, -1))
	netlab.Must(t, unix.IoctlSetInt(int(device.Fd()), unix.TCXONC, unix.TCOOFF))
	shell := d.shell(t, "-c", "exec mknetd run sh -c 'echo output; touch ~/ready; exec sleep 600'")
	shell.Stdin = device
	shell.Stdout = device
	shell.Stderr = device
	shell.SysProcAttr.Setctty = true
	front, err := process.Start("", shell)
	netlab.Must(t, err)
	defer front.Kill()
	netlab.Await(t, front, node.Patience, func() error {
		_, err := os.Stat(d.home + "/ready")
		return err
	})
	front.Signal(unix.SIGTERM)
	if !process.Until(node.Patience, front.Ended) {
		t.Fatal("run does not end")
	}
	if status := front.ProcessState.ExitCode(); status != 143 || len(d.List(t)) != 0 {
		t.Errorf("got status %d and %d endpoints, want 143 and none", status, len(d.List(t)))
	}
}
