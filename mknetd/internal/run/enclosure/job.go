package enclosure

import (
	"encoding/gob"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// outerGroup is the process group of `mknetd run`. It began outside, so here its number is 0.
const outerGroup = 0

// forJob is a signal of the parent.
type forJob struct {
	Signal     syscall.Signal
	Foreground bool // the outer group has the terminal
}

// stop tells the parent that the command has stopped.
type stop struct {
	PID   int
	Cause syscall.Signal
}

// job is the running command, as the first process sees it.
type job struct {
	pid       int
	parent    *gob.Encoder
	suspended atomic.Bool // it has stopped in a group of its own, which had the terminal
}

func (j *job) group() int {
	group, err := unix.Getpgid(j.pid)
	if err != nil {
		return j.pid // it has ended
	}
	return group
}

// wait reaps orphans too, until the command ends.
func (j *job) wait() int {
	var paused bool // by SIGSTOP, whose sender will continue only the command
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, syscall.WUNTRACED|syscall.WCONTINUED, nil); {
		case err != nil && !errors.Is(err, unix.EINTR):
			return StatusFailed
		case pid != j.pid:
		case status.Stopped():
			paused = j.reportStop(status.StopSignal()) && status.StopSignal() == unix.SIGSTOP
		default:
			if paused {
				_ = unix.Kill(outerGroup, unix.SIGCONT) // root may
			}
			if paused = false; !status.Continued() {
				return StatusOf(status)
			}
		}
	}
}

// reportStop returns false if the stop is not one for the user's shell.
func (j *job) reportStop(cause syscall.Signal) bool {
	front, ok := foreground()
	group := j.group()
	if !ok || group != outerGroup && group != front && !j.suspended.Load() {
		return false
	}
	j.suspended.Store(group != outerGroup)
	return j.parent.Encode(stop{j.pid, cause}) == nil
}

// resume completes `fg` and `bg`, which reach only the outer group.
func (j *job) resume(inForeground bool) {
	if !j.suspended.Load() {
		return
	}
	if inForeground {
		j.suspended.Store(false)
		giveTerminal(j.group())
	}
	_ = unix.Kill(-j.group(), unix.SIGCONT) // fails only if the command has ended
}

// passSignals gives the command its parent's signals, until the parent ends. Ctrl-C reaches the
// whole process group, so the command has that one already; we see it in direct.
func (j *job) passSignals(messages *gob.Decoder, direct <-chan os.Signal) {
	owed := map[os.Signal]int{}
	for {
		var m forJob
		if messages.Decode(&m) != nil {
			return
		}
		s := m.Signal
		if s == unix.SIGCONT {
			j.resume(m.Foreground)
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
		if owed[s] == 0 || j.group() != outerGroup {
			_ = unix.Kill(j.pid, s) // fails only if the command has ended
		}
		owed[s] = max(owed[s]-1, 0)
	}
}
