// Package command runs the child's workload as an init does: it starts the program, passes
// signals, reaps orphans, and cleans up after it. It waits for every child of this process, so
// nothing else here may start one.
package command

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// Exit statuses as a shell gives them.
const (
	statusCannotRun = 126
	statusNotFound  = 127
	statusSignal    = 128 // plus the number of the signal
)

// defaultPath is the PATH of Docker's containers, which images expect.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Passed are the signals that the command gets from the agent.
var Passed = []os.Signal{
	unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2, unix.SIGWINCH, unix.SIGPWR,
}

// SignalStatus is the exit status of a program that s has ended.
func SignalStatus(s syscall.Signal) int { return statusSignal + int(s) }

// Supervisor is the parent of the command and of its orphans. One goroutine may use it.
type Supervisor struct {
	// Exits gets a value when a child has ended. Call Reap then.
	Exits chan os.Signal

	first     bool  // this process is PID 1
	inherited []int // children from before an exec, which are not the command's
	pid       int   // of the command, while it runs
}

// NewSupervisor makes this process the reaper of its descendants.
func NewSupervisor() (*Supervisor, error) {
	s := &Supervisor{Exits: make(chan os.Signal, 1), first: os.Getpid() == 1}
	signal.Notify(s.Exits, unix.SIGCHLD)
	s.Reap()
	if s.first {
		return s, nil
	}
	if hasChild(unix.P_ALL, 0) {
		s.inherited = children()
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become the reaper of the command's processes: %w", err)
	}
	return s, nil
}

// Start starts the command with additional variables. With foreground, it gets the terminal on
// standard input. After an error, status is the command's exit status.
func (s *Supervisor) Start(args, variables []string, foreground bool) (status int, err error) {
	if err := defaultEnvironment(); err != nil {
		return statusCannotRun, err
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(), variables...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Foreground: foreground}
	err = cmd.Start()
	switch {
	case err == nil:
		s.pid = cmd.Process.Pid
		_ = cmd.Process.Release() // Reap waits for it
		return 0, nil
	case errors.Is(err, fs.ErrNotExist) && exists(cmd.Path):
		return statusNotFound, fmt.Errorf("%q needs an interpreter or a dynamic loader that the child lacks: "+
			"add that, or link the program statically", args[0])
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, exec.ErrNotFound):
		return statusNotFound, fmt.Errorf("%q is not in the child's root file system or PATH", args[0])
	}
	return statusCannotRun, err
}

// defaultEnvironment completes the environment that the kernel gives to init: no PATH, and HOME=/.
func defaultEnvironment() error {
	var err error
	if os.Getenv("PATH") == "" {
		err = os.Setenv("PATH", defaultPath)
	}
	if home := os.Getenv("HOME"); home != "" && home != "/" {
		return err
	}
	if exists("/root") {
		return errors.Join(err, os.Setenv("HOME", "/root"))
	}
	return errors.Join(err, os.Setenv("HOME", "/"))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Running reports whether the command has started and not ended.
func (s *Supervisor) Running() bool { return s.pid != 0 }

// Signal passes a signal to the running command, unless the terminal has sent it there too.
func (s *Supervisor) Signal(sig syscall.Signal) {
	fromTerminal := sig == unix.SIGINT || sig == unix.SIGQUIT || sig == unix.SIGWINCH
	if !s.Running() || (fromTerminal && s.sharesTerminal()) {
		return
	}
	_ = unix.Kill(s.pid, sig) // it may have ended just now
}

// sharesTerminal reports whether both we and the command are in the foreground of a terminal.
func (s *Supervisor) sharesTerminal() bool {
	foreground, err := unix.IoctlGetUint32(unix.Stdin, unix.TIOCGPGRP)
	if err != nil || int(foreground) != unix.Getpgrp() {
		return false
	}
	group, err := unix.Getpgid(s.pid)
	return err == nil && group == unix.Getpgrp()
}

// Reap collects all children that have ended. If the command is among them, it returns its status.
func (s *Supervisor) Reap() (status int, ended bool) {
	for {
		var wait unix.WaitStatus
		pid, err := unix.Wait4(-1, &wait, unix.WNOHANG|unix.WALL, nil)
		if err != nil || pid == 0 {
			return status, ended
		}
		if pid != s.pid {
			continue
		}
		s.pid = 0
		ended = true
		status = wait.ExitStatus()
		if wait.Signaled() {
			status = SignalStatus(wait.Signal())
		}
	}
}
