// Package process runs additional programs for tests.
package process

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Patience is how long Stop waits for a program to end. That is much longer than on an idle
// machine.
const Patience = time.Minute

// Process is a program that runs until it ends or is stopped.
type Process struct {
	*exec.Cmd
	Done chan struct{} // closed when the program has ended; then ProcessState is valid
	err  error
}

// Start starts a program that dies with this process. If log is set, the output is appended
// to that file, unless cmd has another output.
func Start(log string, cmd *exec.Cmd) (*Process, error) {
	if log != "" {
		out, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return nil, err
		}
		defer out.Close()
		if cmd.Stdout == nil {
			cmd.Stdout = out
		}
		cmd.Stderr = out
		cmd.Env = append(cmd.Environ(), "GORACE="+raceOptions)
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &Process{Cmd: cmd, Done: make(chan struct{})}
	ended := watchLog(log)
	go func() {
		p.err = cmd.Wait()
		ended()
		close(p.Done)
	}()
	return p, nil
}

// Ended reports whether the program has ended.
func (p *Process) Ended() bool {
	select {
	case <-p.Done:
		return true
	default:
		return false
	}
}

// Wait waits for the program to end and returns its error, as exec.Cmd does. Any number
// of goroutines may call it.
func (p *Process) Wait() error {
	<-p.Done
	return p.err
}

// Signal sends a signal. It does nothing if the program has ended.
func (p *Process) Signal(s os.Signal) { _ = p.Process.Signal(s) }

// Kill ends the program with SIGKILL and waits for its end.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.Done
}

// Stop ends the program with SIGTERM and returns its error.
func (p *Process) Stop() error {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.Done:
		return p.err
	case <-time.After(Patience):
		p.Kill()
		return fmt.Errorf("%s still ran %s after SIGTERM", p.Path, Patience)
	}
}
