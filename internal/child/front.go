package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"mknet/internal/job/exitstatus"
	"mknet/internal/job/shutdown"
)

// supervisorName is argv[0] of the supervisor.
const supervisorName = "mknetd-child"

// IsSupervisor reports whether Front has started this process.
func IsSupervisor() bool { return os.Args[0] == supervisorName }

// frontPID is the supervisor's parent at its start.
var frontPID = os.Getppid()

// frontHasEnded reports whether the user's process is dead or dying. Our SIGTERM comes at the end of its main thread,
// but it stays our parent until its last thread ends: see forget_original_parent in Linux's kernel/exit.c.
func frontHasEnded() bool {
	return IsSupervisor() && (mainThreadExits(frontPID) || os.Getppid() != frontPID)
}

// mainThreadExits reports whether a process still exists, and its main thread has begun to exit.
func mainThreadExits(pid int) bool {
	const exiting = 0x4 // PF_EXITING of include/linux/sched.h
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return false
	}
	stat, err := proc.Stat()
	return err == nil && stat.Flags&exiting != 0
}

// FollowFront asks again for SIGTERM at the end of the user's process. The kernel forgets that
// request if the main thread acts as another user, as it does to open ports or a report.
func FollowFront() error {
	if !IsSupervisor() {
		return nil
	}
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGTERM), 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	if frontHasEnded() {
		return errors.New("the process of child run has ended, so the child does not start")
	}
	return nil
}

// Front runs this program again with the same arguments, as the supervisor. It returns the
// supervisor's exit status. Call it on the main thread: the supervisor gets SIGTERM when the
// calling thread ends. hasJob is true if the supervisor will serve a Job. Front records its signals in request.
func Front(hasJob bool, request *shutdown.Request) (int, error) {
	reaper, err := NewReaper()
	if err != nil {
		return 0, err
	}
	defer reaper.Close()
	defer signal.Stop(Notify()) // no signal may cut the cleanup short
	signals := Notify()
	signal.Notify(signals, unix.SIGWINCH)
	defer signal.Stop(signals)
	defer saveTerminalModes()()

	self, err := os.Executable() // with /proc/self/exe, ps and logs would call the supervisor "exe"
	if err != nil {
		return 0, err
	}
	supervisor, err := reaper.start(&exec.Cmd{
		Path:   self,
		Args:   append([]string{supervisorName}, os.Args[1:]...),
		Stdin:  os.Stdin,
		Stdout: os.Stdout,
		Stderr: os.Stderr,
		// In its own process group, it outlives a SIGKILL to the user's whole job.
		// Only from another session can it then read the terminal for a Job.
		SysProcAttr: &syscall.SysProcAttr{
			Setpgid:   !hasJob,
			Setsid:    hasJob,
			Pdeathsig: unix.SIGTERM,
		},
	})
	if err != nil {
		return 0, fmt.Errorf("start the supervisor: %w", err)
	}
	got := passSignals(signals, supervisor)
	request.Record(got)
	if supervisor.killed {
		reaper.endAll()
		if supervisor.status == exitstatus.OfSignal(unix.SIGKILL) {
			return 0, fmt.Errorf("the child's supervisor (pid %d) was killed", supervisor.pid)
		}
	}
	// A service manager may signal the launcher too. The supervisor may see its end first.
	if got != nil && supervisor.status == exitstatus.Crashed {
		return exitstatus.OfSignal(got), nil
	}
	return supervisor.status, nil
}

// passSignals passes signals on until the supervisor has ended. It returns the last of shutdown.Signals, or nil.
func passSignals(signals chan os.Signal, supervisor *process) (last os.Signal) {
	pass := func(got os.Signal) {
		supervisor.signal(got)
		if slices.Contains(shutdown.Signals, got) {
			supervisor.signal(unix.SIGCONT) // it may be paused
			last = got
		}
	}
	for {
		select {
		case got := <-signals:
			pass(got)
		case <-supervisor.ended:
			awaitSignalHandlers()
			signal.Stop(signals) // it waits for a signal that is on its way
			for len(signals) > 0 {
				pass(<-signals)
			}
			return last
		}
	}
}

// saveTerminalModes returns a function that restores the terminal. A killed QEMU leaves it raw.
func saveTerminalModes() (restore func()) {
	modes, err := term.GetState(unix.Stdin)
	if err != nil {
		return func() {}
	}
	return func() {
		// A job in the background would be stopped for changing the terminal.
		foreground, err := unix.IoctlGetUint32(unix.Stdin, unix.TIOCGPGRP)
		if err == nil && int(foreground) == unix.Getpgrp() {
			_ = term.Restore(unix.Stdin, modes) // the terminal may be gone
		}
	}
}
