package sandbox

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// followStops stops our process group with the command, until the sandbox ends. An editor reads
// Ctrl-Z itself, and may not signal its parents, which are root's. The user's shell would wait on.
func (e *Sandbox) followStops() {
	messages := gob.NewDecoder(e.control)
	for {
		var s stopMessage
		if err := messages.Decode(&s); err != nil {
			return
		}
		// If the terminal has stopped us too, we read the message only after `fg`.
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/root/proc/%d/status", e.init.Process.Pid, s.PID))
		if !bytes.Contains(status, []byte("\nState:\tT")) {
			continue
		}
		if s.Cause == unix.SIGSTOP {
			s.Cause = unix.SIGTSTP // the kernel drops this one if no shell controls the group
		}
		_ = unix.Kill(0, s.Cause) // root may; it does not stop a PID 1
	}
}

func withTerminal(f func(fd int) error) error {
	fd, err := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return f(fd)
}

// foreground returns the process group that has our terminal, if we have a terminal.
func foreground() (group int, ok bool) {
	err := withTerminal(func(fd int) error {
		id, err := unix.IoctlGetUint32(fd, unix.TIOCGPGRP)
		group = int(id)
		return err
	})
	return group, err == nil
}

func inForeground() bool {
	group, ok := foreground()
	return ok && group == unix.Getpgrp()
}

func giveTerminal(group int) {
	signal.Ignore(unix.SIGTTOU)
	_ = withTerminal(func(fd int) error { return unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, group) }) // it may be gone
}

// reclaimTerminal takes the terminal from a group that has ended. A shell in the sandbox
// cannot return it, because it does not see our process group.
func reclaimTerminal() {
	if group, ok := foreground(); ok && unix.Kill(-group, 0) != nil {
		giveTerminal(unix.Getpgrp())
	}
}
