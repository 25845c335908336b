package enclosure

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Init is the first process of an enclosure. It returns the exit status, and an error if the
// command has not run. Call it on a locked thread, because the command inherits from the thread.
func Init(args []string) (int, error) {
	if len(args) < 2 || os.Getpid() != 1 {
		return StatusFailed, errors.New("only `mknetd run` starts this process")
	}
	fd, err := strconv.Atoi(args[0])
	if err != nil {
		return StatusFailed, err
	}
	unix.CloseOnExec(fd)
	direct, messages := catchSignals(), json.NewDecoder(os.NewFile(uintptr(fd), "control"))
	var c Command
	if messages.Decode(&c) != nil {
		return StatusFailed, nil // the parent has ended, or tells why
	}
	for _, step := range []func() error{raiseLoopback, func() error { return mountOwn(c.Files) }, dropPrivileges} {
		if err := step(); err != nil {
			return StatusFailed, err
		}
	}
	sharePipes()
	cmd := exec.Command(args[1], args[2:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &c.User}
	switch err := cmd.Start(); {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return StatusNotFound, err
	case err != nil:
		return StatusCannotStart, fmt.Errorf("%w (the command runs as user %d, see --user)", err, c.User.Uid)
	}
	ended := make(chan int, 2)
	go func() { ended <- reap(cmd.Process.Pid) }()
	go func() { passSignals(messages, direct, cmd.Process.Pid); ended <- StatusFailed }()
	return <-ended, nil
}

// sharePipes lets the command's user open /dev/stdin, /dev/stdout and /dev/stderr if these are
// root's pipes, each in its own direction. Only processes that hold such a pipe have a path to it.
func sharePipes() {
	for fd, mode := range []uint32{0o044, 0o022, 0o022} {
		var system unix.Statfs_t
		var file unix.Stat_t
		if unix.Fstatfs(fd, &system) == nil && system.Type == unix.PIPEFS_MAGIC && unix.Fstat(fd, &file) == nil {
			_ = unix.Fchmod(fd, file.Mode&0o777|mode) // the descriptor works without it
		}
	}
}

// reap waits for orphans too, until the command ends.
func reap(command int) int {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if pid == command {
			return statusOf(status)
		}
		if err != nil && !errors.Is(err, unix.EINTR) {
			return StatusFailed
		}
	}
}

// groupDelay is the time in which a signal to the process group has reached us, if it has reached the parent.
const groupDelay = 50 * time.Millisecond

// passSignals gives the command its parent's signals, until the parent ends. Ctrl-C reaches the
// whole process group, so the command has that one already; we see it in direct.
func passSignals(messages *json.Decoder, direct <-chan os.Signal, command int) {
	owed := map[os.Signal]int{}
	for {
		var s syscall.Signal
		if messages.Decode(&s) != nil {
			return
		}
		for wait := time.After(groupDelay); wait != nil && owed[s] == 0; {
			select {
			case got := <-direct:
				owed[got]++
			case <-wait:
				wait = nil
			}
		}
		group, _ := unix.Getpgid(command) // our group began outside, so here it is 0
		if owed[s] == 0 || group != 0 {
			_ = unix.Kill(command, s) // fails only if the command has ended
		}
		owed[s] = max(owed[s]-1, 0)
	}
}

func raiseLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return os.NewSyscallError("set lo up", unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo))
}
