// Package process tells whether the process of a record still runs, and which program it is. The engine
// and doctor both ask here, so that they agree.
package process

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/unixfd"
	"mknet/spec/endpoint"
)

// shimPackage is the main package of mk-shim in all releases.
const shimPackage = "mknet/shim"

// IsShim returns true if the process certainly runs the program mk-shim. A name proves
// nothing, so it reads Go's build information. The link in /proc also opens a file that an
// upgrade has replaced or deleted.
func IsShim(p endpoint.Process) bool {
	info, err := buildinfo.ReadFile(fmt.Sprintf("/proc/%d/exe", p.PID))
	return err == nil && info.Path == shimPackage
}

// Lives returns false if the process has certainly ended.
func Lives(p endpoint.Process) bool {
	pidfd, err := Open(p)
	if err == nil {
		_ = unix.Close(pidfd)
	}
	return !errors.Is(err, ErrGone)
}

// IsPaused returns true if a signal such as SIGSTOP has certainly stopped the process.
func IsPaused(p endpoint.Process) bool { return stateOf(p) == "T" }

// Runs returns true if the process has certainly neither ended nor been paused.
func Runs(p endpoint.Process) bool {
	state := stateOf(p)
	return state == "R" || state == "S" || state == "D"
}

// stateOf returns the letter of proc_pid_stat(5), or an empty text if it cannot be read.
func stateOf(p endpoint.Process) string {
	proc, err := procfs.NewProc(p.PID)
	if err != nil {
		return ""
	}
	stat, err := proc.Stat()
	if err != nil || stat.Starttime != p.StartTime {
		return ""
	}
	return stat.State
}

// ErrGone means that the process has ended. Another one may have its PID now.
var ErrGone = errors.New("process is gone")

// Open returns a pidfd of exactly this process. Close it.
func Open(p endpoint.Process) (pidfd int, err error) {
	pidfd, err = unix.PidfdOpen(p.PID, 0)
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EINVAL) { // the PID belongs to a thread now
		return -1, ErrGone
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
	case errors.Is(err, os.ErrNotExist), errors.Is(err, unix.ESRCH):
		err = ErrGone
	case err != nil:
		err = fmt.Errorf("start time of process %d: %w", p.PID, err)
	case stat.Starttime != p.StartTime, HasEnded(pidfd, 0):
		err = ErrGone
	default:
		return pidfd, nil
	}
	_ = unix.Close(pidfd)
	return -1, err
}

// HasEnded waits for the end of a process: then its pidfd is readable (pidfd_open(2)). A zombie
// counts as ended once its last thread has, because then its descriptors are closed.
func HasEnded(pidfd int, wait time.Duration) bool { return unixfd.Readable(pidfd, wait) }
