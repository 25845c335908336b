package machine

import (
	"time"

	"golang.org/x/sys/unix"

	"mknet/mk-agent/internal/mounts"
)

// clockTolerance is more than the host's time needs to get here.
const clockTolerance = 100 * time.Millisecond

// OwnsClock reports whether this agent may set the clock. Only the machine's init may: another agent shares the clock
// with the host, or with an image's own time service.
func OwnsClock() bool { return Role() == mounts.MachineInit }

// SetClock gives the machine the host's time once. It is for a host that opens no job.Clock stream.
func SetClock(host time.Time) error {
	if !OwnsClock() || host.IsZero() || time.Since(host).Abs() < clockTolerance {
		return nil
	}
	now := unix.NsecToTimespec(host.UnixNano())
	return unix.ClockSettime(unix.CLOCK_REALTIME, &now)
}
