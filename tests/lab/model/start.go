package model

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/process"
)

func (k *Kernel) newProgram() *program { return &program{k: k, sockets: map[uintptr]descriptor{}} }

// Start is like process.Start, for a program that runs in this kernel. Its sockets close when
// it ends. It needs Linux 5.19. A seccomp filter of the program itself still applies.
func (k *Kernel) Start(log string, cmd *exec.Cmd) (*process.Process, error) {
	return k.newProgram().start(log, cmd)
}

// StartInit is like Start, but the kernel stops when the program ends. So no peer hears that its sockets close.
func (k *Kernel) StartInit(cmd *exec.Cmd) (*process.Process, error) {
	p := k.newProgram()
	p.isInit = true
	return p.start("", cmd)
}

func (p *program) start(log string, cmd *exec.Cmd) (started *process.Process, err error) {
	done := make(chan struct{})
	go func() {
		// The program inherits this thread's filter, so Go must not use the thread again.
		// It must not end either: that kills every program that it has ever started.
		runtime.LockOSThread()
		started, err = p.startOnThisThread(log, cmd)
		close(done)
		select {}
	}()
	<-done
	if err != nil {
		return nil, err
	}
	p.pid = cmd.Process.Pid
	go p.serve()
	return started, nil
}

func (p *program) startOnThisThread(log string, cmd *exec.Cmd) (_ *process.Process, err error) {
	p.notifications, err = installFilter()
	if err != nil {
		return nil, fmt.Errorf("install the model's seccomp filter: %w", err)
	}
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.PidFD = &p.pidfd
	started, err := process.Start(log, cmd)
	if err != nil {
		return nil, errors.Join(err, unix.Close(p.notifications))
	}
	return started, nil
}

// Filtered is a process that has the model's filter, and waits for a kernel.
type Filtered struct{ PID, Descriptor int }

// Exec replaces this process by a program on the model, so that the program keeps our PID and parent.
// handOver must make the test's process call Adopt.
func Exec(args []string, handOver func(Filtered) error) error {
	runtime.LockOSThread() // the filter belongs to the thread
	notifications, err := installFilter()
	if err != nil {
		return fmt.Errorf("install the model's seccomp filter: %w", err)
	}
	if err := handOver(Filtered{PID: os.Getpid(), Descriptor: notifications}); err != nil {
		return err
	}
	return unix.Exec(args[0], args, os.Environ())
}

// Adopt runs a process that calls Exec in this kernel.
func (k *Kernel) Adopt(f Filtered) (err error) {
	p := k.newProgram()
	p.pid = f.PID
	p.pidfd, err = unix.PidfdOpen(f.PID, 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	p.notifications, err = unix.PidfdGetfd(p.pidfd, f.Descriptor, 0)
	if err != nil {
		return errors.Join(os.NewSyscallError("pidfd_getfd", err), unix.Close(p.pidfd))
	}
	go p.serve()
	return nil
}
