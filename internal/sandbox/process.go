package sandbox

import (
	"encoding/gob"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/job/exitstatus"
)

// outerGroup is the process group of `mknetd run`. It began outside, so here its number is 0.
const outerGroup = 0

// signalMessage is a signal of the parent.
type signalMessage struct {
	Signal     syscall.Signal
	Foreground bool // the outer group has the terminal
}

// stopMessage tells the parent that the command has stopped.
type stopMessage struct {
	PID   int
	Cause syscall.Signal
}

// process is the running command, as the first process sees it.
type process struct {
	pid       int
	parent    *gob.Encoder
	suspended atomic.Bool // it has stopped in a group of its own, which had the terminal
}

func (p *process) group() int {
	group, err := unix.Getpgid(p.pid)
	if err != nil {
		return p.pid // it has ended
	}
	return group
}

// wait reaps orphans too, until the command ends.
func (p *process) wait() int {
	var paused bool // by SIGSTOP, whose sender will continue only the command
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WUNTRACED|syscall.WCONTINUED, nil)
		switch {
		case err != nil && !errors.Is(err, unix.EINTR):
			return exitstatus.Failed
		case pid != p.pid:
		case status.Stopped():
			reported := p.reportStop(status.StopSignal())
			paused = reported && status.StopSignal() == unix.SIGSTOP
		default:
			if paused {
				_ = unix.Kill(outerGroup, unix.SIGCONT) // root may
			}
			paused = false
			if !status.Continued() {
				return exitstatus.Of(status)
			}
		}
	}
}

// reportStop returns false if the stop is not one for the user's shell.
func (p *process) reportStop(cause syscall.Signal) bool {
	terminalGroup, ok := foreground()
	group := p.group()
	inBackground := group != outerGroup && group != terminalGroup && !p.suspended.Load()
	if !ok || inBackground {
		return false
	}
	p.suspended.Store(group != outerGroup)
	return p.parent.Encode(stopMessage{p.pid, cause}) == nil
}

// resume completes `fg` and `bg`, which reach only the outer group.
func (p *process) resume(inForeground bool) {
	if !p.suspended.Load() {
		return
	}
	if inForeground {
		p.suspended.Store(false)
		giveTerminal(p.group())
	}
	_ = unix.Kill(-p.group(), unix.SIGCONT) // fails only if the command has ended
}

// passSignals gives the command its parent's signals, until the parent ends. Ctrl-C reaches the
// whole process group, so the command has that one already; we see it in direct.
func (p *process) passSignals(messages *gob.Decoder, direct <-chan os.Signal) {
	owed := map[os.Signal]int{}
	for {
		var m signalMessage
		if err := messages.Decode(&m); err != nil {
			return
		}
		s := m.Signal
		if s == unix.SIGCONT {
			p.resume(m.Foreground)
			continue
		}
		for wait := time.After(groupDelay); wait != nil && owed[s] == 0; {
			select {
			case got := <-direct:
				owed[got]++
			case <-wait:
				wait = nil
			}
		}
		if owed[s] == 0 || p.group() != outerGroup {
			_ = unix.Kill(p.pid, s) // fails only if the command has ended
		}
		owed[s] = max(owed[s]-1, 0)
	}
}
