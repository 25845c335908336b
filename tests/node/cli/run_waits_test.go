package cli

import (
	"bufio"
	"io"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// watch starts a command. The function reads its output and messages up to some words.
func watch(t *testing.T, cmd *exec.Cmd) (io.Closer, func(words string)) {
	in, err := cmd.StdinPipe()
	netlab.Must(t, err)
	pipe, err := cmd.StdoutPipe()
	netlab.Must(t, err)
	cmd.Stderr = cmd.Stdout
	netlab.Must(t, cmd.Start())
	lines := bufio.NewScanner(pipe)
	return in, func(words string) {
		t.Helper()
		for lines.Scan() {
			if t.Log(lines.Text()); strings.Contains(lines.Text(), words) {
				return
			}
		}
		t.Fatalf("it has ended without %q", words)
	}
}

func TestRunWaitsForTheDaemon(t *testing.T) {
	suite.Slow(t)
	r := newRunner(t)
	terminate := func(cmd *exec.Cmd) {
		t.Helper()
		netlab.Must(t, cmd.Process.Signal(unix.SIGTERM))
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 128+int(unix.SIGTERM) {
			t.Errorf("after SIGTERM: %v", err)
		}
	}
	ending := r.command(t, "sh", "-c", "echo ready; cat")
	in, await := watch(t, ending)
	await("ready")
	r.Stop(t)
	in.Close()
	await("waiting up to")
	terminate(ending)

	beginning := r.command(t, "true")
	_, await = watch(t, beginning)
	await("waiting up to")
	terminate(beginning)

	early := r.command(t, "--allow", "a.example.com", "curl", "-sS", "https://a.example.com")
	_, await = watch(t, early)
	await("waiting up to")
	r.Start(t)
	await("this is a.example.com")
	netlab.Must(t, early.Wait())
	r.WaitEmpty(t)
}
