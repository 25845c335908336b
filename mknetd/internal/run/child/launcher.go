package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// powerOffTime is how long a child may take to power off after its command has ended. Firecracker
// on x86 cannot power off, so it always takes this long.
const powerOffTime = 2 * time.Second

// Launcher is a Machine that lives as long as a program, such as QEMU or Firecracker.
type Launcher struct {
	reaper   *Reaper
	agent    Agent
	template template
	stdout   *os.File
	process  *process // of this boot
}

// NewLauncher checks a launcher's command. Its output goes to stdout.
func NewLauncher(reaper *Reaper, agent Agent, args []string, stdout *os.File) (*Launcher, error) {
	if len(args) == 0 {
		return nil, errors.New("name a launcher after --, for example: -- qemu-system-x86_64 ... -append '{cmdline}'")
	}
	if _, err := exec.LookPath(args[0]); err != nil {
		return nil, fmt.Errorf("the launcher cannot start: %w", err)
	}
	t, err := newTemplate(args)
	if err != nil {
		return nil, err
	}
	return &Launcher{
		reaper:   reaper,
		agent:    agent,
		template: t,
		stdout:   stdout,
	}, nil
}

// Warnings names the parts of the command that lead around mknet.
func (l *Launcher) Warnings() []string {
	if option := ownNIC(l.template.args); option != "" {
		return []string{"QEMU's option " + option + " gives the child a second network, which no list of mknet limits"}
	}
	return nil
}

// Agent is part of Machine.
func (l *Launcher) Agent() Agent { return l.agent }

// start must run on the main thread, because the launcher is killed when the calling thread ends.
func (l *Launcher) start(_ context.Context, cmdline string) (<-chan struct{}, error) {
	var files privateFiles
	defer files.close()
	args, err := l.template.fill(cmdline, &files)
	if err != nil {
		return nil, err
	}
	// The launcher joins the user's job, so that it can read the terminal.
	userGroup, err := unix.Getpgid(os.Getppid())
	if err != nil {
		return nil, os.NewSyscallError("getpgid", err)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = l.stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setpgid:   true,
		Pgid:      userGroup,
		Pdeathsig: unix.SIGKILL,
	}
	l.process, err = l.reaper.start(cmd)
	if err != nil {
		return nil, fmt.Errorf("the launcher cannot start: %w", err)
	}
	return l.process.ended, nil
}

func (l *Launcher) result() (int, string) {
	return l.process.status, fmt.Sprint("the launcher has ended with status ", l.process.status)
}

func (l *Launcher) stop(poweringOff bool) error {
	if poweringOff {
		l.process.await(powerOffTime)
	}
	l.reaper.endAll()
	if l.agent.socket != "" {
		_ = l.agent.removeStaleSocket() // if it still answers, it is not the launcher's
	}
	return nil
}
