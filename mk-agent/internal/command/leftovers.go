package command

import (
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// termPatience is how long leftover processes may take to end after SIGTERM.
	termPatience = 3 * time.Second
	// killPatience is for processes that hang in the kernel.
	killPatience = 2 * time.Second
)

// EndLeftovers ends the processes that the command has left. For PID 1 those are all processes.
func (s *Supervisor) EndLeftovers() {
	if !s.signalUntilGone(unix.SIGTERM, termPatience) {
		s.signalUntilGone(unix.SIGKILL, killPatience)
	}
}

// signalUntilGone sends sig once to each process, and reports whether all have ended in time.
func (s *Supervisor) signalUntilGone(sig syscall.Signal, patience time.Duration) bool {
	deadline := time.After(patience)
	signalled := map[int]bool{}
	for {
		s.Reap()
		targets := s.leftovers()
		if len(targets) == 0 {
			return true
		}
		for _, pid := range targets {
			if !signalled[pid] {
				_ = unix.Kill(pid, sig)          // it may have ended just now
				_ = unix.Kill(pid, unix.SIGCONT) // a stopped process handles no signal
			}
			signalled[pid] = true
		}
		select {
		case <-s.Exits: // its children are ours now
		case <-deadline:
			return false
		}
	}
}

// leftovers returns arguments for kill(2).
func (s *Supervisor) leftovers() []int {
	switch {
	case !hasChild(unix.P_ALL, 0):
		return nil
	case s.first:
		return []int{-1}
	}
	return slices.DeleteFunc(children(), func(pid int) bool { return slices.Contains(s.inherited, pid) })
}

// children asks the kernel about each process. The list in /proc/PID/task is a kernel option.
func children() []int {
	entries, _ := os.ReadDir("/proc") // without /proc we cannot name them
	var pids []int
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && hasChild(unix.P_PID, pid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

func hasChild(idType, id int) bool {
	var info unix.Siginfo
	return unix.Waitid(idType, id, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WALL, nil) == nil
}
