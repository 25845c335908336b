package child

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestSupervision(t *testing.T) {
	newStopNode(t).Share(t,
		testSlowReaderLosesNothing,
		testCrashedSandboxFailsTheJob,
		testConflictIsToldOnce,
		testKillDuringTheCopyBack,
		testJobKeepsItsGroups,
		testSecondCtrlC,
		testCtrlCThatCannotReachTheJob,
		testKillBehindAWaitingSignal,
		testReportPipeWithoutAReader,
	)
}

func readyJob(t *testing.T, n *node.Node, command, blocked string) *stopJob {
	j := startStopJob(t, n, stopCase{command: command, blocked: blocked})
	j.awaitReady()
	return j
}

// readUntil reads the blocked stream until it has had these words and so many zeros.
func (j *stopJob) readUntil(words string, zeros int) {
	j.t.Helper()
	netlab.Must(j.t, j.peer.SetReadDeadline(time.Now().Add(node.Patience)))
	var text []byte
	buf := make([]byte, 64<<10)
	for zeros > 0 || !bytes.Contains(text, []byte(words)) {
		n, err := j.peer.Read(buf)
		if err != nil {
			j.t.Fatalf("%s: got %q, want %q and %d more zeros: %v", j.stopCase, bytes.Fields(text), words, zeros, err)
		}
		zeros -= bytes.Count(buf[:n], []byte{0})
		text = append(text, bytes.ReplaceAll(buf[:n], []byte{0}, nil)...)
	}
}

func testSlowReaderLosesNothing(t *testing.T, n *node.Node) {
	const size = 1 << 20
	busy := readyJob(t, n, withExec, "both outputs")
	busy.flood(size)
	busy.signalVictim("shim", syscall.SIGKILL)
	busy.awaitPing(busy.ep) // by a new shim
	busy.finish()

	lastWords := map[*stopJob]string{
		readyJob(t, n, withExec, "report"):  `"denied"`,
		readyJob(t, n, plainRun, "report"):  `"denied"`,
		readyJob(t, n, inSandbox, "stderr"): "dropped the command's changes",
		readyJob(t, n, strictRun, "stderr"): "dropped the command's changes",
	}
	for j := range lastWords {
		j.flood(0)
		j.finish()
		if j.copiesBack() {
			j.await("../home/"+j.name, "work", 1)
		} else {
			n.WaitDeleted(t, j.ep)
		}
	}
	time.Sleep(2 * time.Second) // the reader pauses for longer than it could after a signal
	for j, words := range lastWords {
		j.readUntil(words, 0)
		j.ends(0)
	}
	busy.readUntil("gets a new mk-shim", 2*size)
	busy.ends(0)
}

// SIGABRT ends a Go program as a panic does: with its stacks, and status 2.
func testCrashedSandboxFailsTheJob(t *testing.T, n *node.Node) {
	for _, command := range []string{inSandbox, strictRun} {
		j := readyJob(t, n, command, "nothing")
		j.signalVictim("first process", syscall.SIGABRT)
		if command == inSandbox { // a real child ends with its launcher
			j.signalVictim("agent", syscall.SIGKILL)
		}
		j.ends(125, "sandbox has failed")
	}
}

func testConflictIsToldOnce(t *testing.T, n *node.Node) {
	j := readyJob(t, n, inSandbox, "nothing")
	netlab.Must(t, os.WriteFile(j.homeFile(), []byte("the user's"), 0o644))
	j.flood(0)
	j.finish()
	j.ends(125, "cannot keep the command's changes")
	if strings.Contains(j.messages(), "has failed") {
		t.Errorf("a conflict is no failure of the sandbox:\n%s", j.messages())
	}
}

func testKillDuringTheCopyBack(t *testing.T, n *node.Node) {
	const slowCopy = "#!/bin/sh\necho > " + stopRoot + "/$3/copies; sleep 1; exec " + stopRoot + `/cp "$@"`
	netlab.Run(t, "cp", "/bin/cp", stopRoot)
	netlab.Must(t, os.WriteFile(stopRoot+"/slow-cp", []byte(slowCopy), 0o755))
	netlab.Must(t, unix.Mount(stopRoot+"/slow-cp", "/bin/cp", "", unix.MS_BIND, ""))
	defer func() { netlab.Must(t, unix.Unmount("/bin/cp", unix.MNT_DETACH)) }()
	for command, victim := range map[string]string{strictRun: "job", inSandbox: "launcher"} {
		j := startStopJob(t, n, stopCase{command: command, blocked: "nothing", stop: killFront})
		j.awaitReady()
		j.signalVictim(victim, syscall.SIGKILL)
		j.await("copies", "\n", 1)
		j.Kill()
		for pid, line := range j.processes {
			awaitEnd(t, line, pid)
		}
		if err := j.checkEnd(); err != nil {
			t.Errorf("%s: %v\n%s", command, err, j.messages())
		}
	}
}

func testJobKeepsItsGroups(t *testing.T, n *node.Node) {
	// Only the host knows the group, as with a directory service.
	j := startStopJob(t, n, stopCase{command: inSandbox, blocked: "nothing"})
	j.await("booted", "\n", 1)
	netlab.Must(t, unix.Mount("/dev/null", "/etc/group", "", unix.MS_BIND, ""))
	defer func() { netlab.Must(t, unix.Unmount("/etc/group", unix.MNT_DETACH)) }()
	j.awaitReady()
	if got := j.read("groups"); got != "4141 4242\n" {
		t.Errorf("the job has the groups %q, want 4141 and 4242", got)
	}
	j.Signal(syscall.SIGTERM)
	j.ends(143)
}

func testSecondCtrlC(t *testing.T, n *node.Node) {
	// Two equal signals within 0.2 s count as one, so the job answers later than that.
	const deaf = `trap "sleep 0.3; echo interrupted" INT; echo ready; while :; do sleep 0.1 & wait; done`
	v := newVM(t, n, "web").exec(deaf, "--stop-timeout=1h")
	for _, words := range []string{"ready", "interrupted"} {
		v.await("stdout", words, 1)
		netlab.Must(t, syscall.Kill(-v.Cmd.Process.Pid, syscall.SIGINT))
	}
	v.ends(130, "second signal")
	v.leftNothing()
}

// In a raw terminal Ctrl-C is a key for the job. It must become a signal again if no job can get it.
func testCtrlCThatCannotReachTheJob(t *testing.T, n *node.Node) {
	for name, cause := range map[string]func(*stopJob){
		"the shim is paused": func(j *stopJob) { j.signalVictim("shim", syscall.SIGSTOP) },
		"the job has exited": (*stopJob).finish,
	} {
		t.Run(name, func(t *testing.T) {
			j := startStopJob(t, n, stopCase{command: withExec, blocked: "terminal", stop: stopTimeout})
			j.awaitReady()
			j.awaitSignalKeys(false)
			j.flood(80 << 10)
			cause(j)
			j.awaitSignalKeys(true)
			press(t, j.peer, "\x03")
			j.ends(130)
			j.leftNothing()
		})
	}
}

func (j *stopJob) awaitSignalKeys(want bool) {
	j.t.Helper()
	netlab.Await(j.t, j.Process, node.Patience, func() error {
		modes, err := unix.IoctlGetTermios(int(j.peer.Fd()), unix.TCGETS)
		if err == nil && (modes.Lflag&unix.ISIG != 0) != want {
			return fmt.Errorf("ISIG is not %t", want)
		}
		return err
	})
}

func testKillBehindAWaitingSignal(t *testing.T, n *node.Node) {
	j := readyJob(t, n, withExec, "nothing")
	parent := supervisor(t, j.vm)
	j.signalVictim("agent", syscall.SIGSTOP)
	netlab.Must(t, syscall.Kill(parent, syscall.SIGUSR1))
	j.flood(0) // meanwhile the supervisor takes the signal
	j.Kill()
	awaitEnd(t, "the supervisor", parent)
	j.leftNothing()
}

func testReportPipeWithoutAReader(t *testing.T, n *node.Node) {
	v := newVM(t, n, "web")
	netlab.Must(t, unix.Mkfifo(v.dir+"/report", 0o600))
	v.boot("true", "--report", v.dir+"/report")
	netlab.Await(t, v.Process, node.Patience, func() error {
		if len(n.List(t)) == 0 {
			return os.ErrNotExist
		}
		return nil
	})
	v.Signal(syscall.SIGTERM)
	v.ends(143, "--report: a signal has ended the wait")
	v.leftNothing()
}
