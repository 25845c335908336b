package engine

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/spec/crash"
	"mknet/spec/endpoint"
)

var shimKilled = crash.New("engine.shim-killed")

// killWait is how long to wait for the end of a killed shim. If it takes longer, mknetd
// replaces the TUN.
const killWait = 2 * time.Second

// liveShim returns the shim or runtime that attached last, or nil if it has certainly ended.
func liveShim(ep endpoint.Endpoint) *endpoint.Process {
	carrier := ep.Binding.Carrier()
	if carrier == nil {
		return nil
	}
	pidfd, err := openProcess(*carrier)
	if errors.Is(err, errGone) {
		return nil
	}
	if err == nil {
		_ = unix.Close(pidfd)
	}
	return carrier
}

// killShimLocked kills the shim that attached last, and returns true if it has
// certainly ended. It never kills a runtime. Lock the attachment first.
func (e *Engine) killShimLocked(ep endpoint.Endpoint) bool {
	if ep.Binding == nil || ep.Binding.Shim == nil {
		return true
	}
	shim := *ep.Binding.Shim
	pidfd, err := openProcess(shim)
	if errors.Is(err, errGone) {
		return true
	}
	if err != nil {
		e.log.Error("open the previous shim", "generation", ep.Generation.String(), "err", err)
		return false
	}
	defer unix.Close(pidfd)
	_ = unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0) // hasEnded shows the result
	ended := hasEnded(pidfd, killWait)
	shimKilled.Here()
	e.event("shim-killed", ep, shim)
	return ended
}

// errGone: the process has ended. Another one may have its PID now.
var errGone = errors.New("process is gone")

// openProcess returns a pidfd of exactly this process. Close it.
func openProcess(p endpoint.Process) (pidfd int, err error) {
	pidfd, err = unix.PidfdOpen(p.PID, 0)
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EINVAL) { // the PID belongs to a thread now
		return -1, errGone
	}
	if err != nil {
		return -1, fmt.Errorf("open process %d: %w", p.PID, err)
	}
	// Compare the start times, because the PID may belong to a new process.
	var stat procfs.ProcStat
	proc, err := procfs.NewProc(p.PID)
	if err == nil {
		stat, err = proc.Stat()
	}
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, unix.ESRCH), err == nil && (stat.Starttime != p.StartTime || hasEnded(pidfd, 0)):
		err = errGone
	case err == nil:
		return pidfd, nil
	default:
		err = fmt.Errorf("start time of process %d: %w", p.PID, err)
	}
	_ = unix.Close(pidfd)
	return -1, err
}

// hasEnded waits for the end of a process: then its pidfd is readable (pidfd_open(2)).
// A zombie counts as ended, because its descriptors are closed.
func hasEnded(pidfd int, wait time.Duration) bool {
	for end := time.Now().Add(wait); ; {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, int(max(0, time.Until(end)).Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return n == 1
		}
	}
}

func processName(p endpoint.Process) string {
	if p.Comm == "" {
		return fmt.Sprintf("process (pid %d)", p.PID)
	}
	return fmt.Sprintf("%s (pid %d)", p.Comm, p.PID)
}
