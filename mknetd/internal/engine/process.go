package engine

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// shimPackage is the main package of mk-shim in all releases.
const shimPackage = "mknet/shim"

// runsShimProgram returns true if the process certainly runs the program mk-shim. A name proves
// nothing, so it reads Go's build information. The link in /proc also opens a file that an
// upgrade has replaced or deleted.
func runsShimProgram(p endpoint.Process) bool {
	info, err := buildinfo.ReadFile(fmt.Sprintf("/proc/%d/exe", p.PID))
	return err == nil && info.Path == shimPackage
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
