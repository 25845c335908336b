// Package enclosure runs a command in a network namespace of its own, for `mknetd run`.
//
// The first process of the enclosure is this program again (init.go). It has a PID namespace,
// so the kernel ends all processes of the command with it. It ends if its parent does.
package enclosure

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// InitName is argv[0] of the first process, which must call Init.
const InitName = "mknetd-run"

// Exit statuses that are not the command's own, as in env(1).
const (
	StatusFailed      = 125
	StatusCannotStart = 126
	StatusNotFound    = 127
	statusSignal      = 128 // plus the signal's number
)

// passedOn are the signals that reach the command through its parent.
var passedOn = []os.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM}

// Command is what an enclosure runs.
type Command struct {
	User  syscall.Credential
	Files map[string]string // new texts for files of the host, by path
}

// Enclosure has namespaces, and waits for its command.
type Enclosure struct {
	Net *os.File // the network namespace

	init    *exec.Cmd
	control *os.File
	signals chan os.Signal
}

// New makes the namespaces for a command. Until Close, signals do not end this process.
func New(args, env []string, stdout *os.File) (*Enclosure, error) {
	// The descriptor keeps its number, so that all inherited ones keep theirs.
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[1])
	unix.CloseOnExec(pair[0])
	e := &Enclosure{control: os.NewFile(uintptr(pair[0]), "control"), signals: catchSignals()}
	e.init = &exec.Cmd{
		Path: "/proc/self/exe", Args: append([]string{InitName, strconv.Itoa(pair[1])}, args...), Env: env,
		Stdin: os.Stdin, Stdout: stdout, Stderr: os.Stderr,
		SysProcAttr: &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID},
	}
	if err = e.init.Start(); err == nil {
		e.Net, err = os.Open(fmt.Sprintf("/proc/%d/ns/net", e.init.Process.Pid))
	}
	if err != nil {
		e.Close()
		return nil, fmt.Errorf("make the command's namespaces: %w", err)
	}
	return e, nil
}

// catchSignals leaves ignored signals ignored, so that nohup works.
func catchSignals() chan os.Signal {
	caught := make(chan os.Signal, len(passedOn))
	for _, s := range passedOn {
		if !signal.Ignored(s) {
			signal.Notify(caught, s)
		}
	}
	return caught
}

// Run starts the command, and returns its exit status when all its processes have ended.
func (e *Enclosure) Run(c Command) (int, error) {
	select {
	case s := <-e.signals: // during the setup
		return statusSignal + int(s.(syscall.Signal)), nil
	default:
	}
	defer keepTerminal()()
	messages := json.NewEncoder(e.control)
	if err := messages.Encode(c); err != nil {
		return StatusFailed, fmt.Errorf("start the command: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- e.init.Wait() }()
	for {
		select {
		case s := <-e.signals:
			_ = messages.Encode(s) // fails only if the command has ended
		case err := <-ended:
			if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
				return StatusFailed, err
			}
			return statusOf(e.init.ProcessState.Sys().(syscall.WaitStatus)), nil
		}
	}
}

func statusOf(w syscall.WaitStatus) int {
	if w.Signaled() {
		return statusSignal + int(w.Signal())
	}
	return w.ExitStatus()
}

// keepTerminal returns a function that takes the terminal back. A shell in the enclosure
// cannot return it, because it does not see our process group.
func keepTerminal() (restore func()) {
	const stdin = 0
	if group, err := unix.IoctlGetUint32(stdin, unix.TIOCGPGRP); err != nil || int(group) != unix.Getpgrp() {
		return func() {}
	}
	return func() {
		if group, err := unix.IoctlGetUint32(stdin, unix.TIOCGPGRP); err == nil && unix.Kill(-int(group), 0) != nil {
			signal.Ignore(unix.SIGTTOU)
			_ = unix.IoctlSetPointerInt(stdin, unix.TIOCSPGRP, unix.Getpgrp()) // the terminal may be gone
		}
	}
}

// Close ends the enclosure.
func (e *Enclosure) Close() {
	e.control.Close()
	if e.init.Process != nil && e.init.ProcessState == nil {
		_ = e.init.Wait() // it has run no command
	}
	e.Net.Close()
	signal.Stop(e.signals)
}
