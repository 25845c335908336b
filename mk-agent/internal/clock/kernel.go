package clock

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// maxSlew is more than the kernel corrects between two measurements. A slew outlasts Follow, so it must be short.
const maxSlew = 100 * time.Millisecond

// Kernel is CLOCK_REALTIME. Only the machine's init may adjust it.
type Kernel struct {
	boot span // after our last step
}

// span has the bounds of a moment, in Unix nanoseconds.
type span struct{ earliest, latest int64 }

// Now returns the time without Go's monotonic reading.
func (*Kernel) Now() time.Time { return time.Now().Round(0) }

// Step adds to the clock. Unlike clock_settime(2), it loses no time if this thread is preempted.
func (k *Kernel) Step(by time.Duration) error {
	_, err := unix.Adjtimex(&unix.Timex{Modes: unix.ADJ_SETOFFSET, Time: unix.NsecToTimeval(by.Nanoseconds())})
	k.boot = bootTime()
	return os.NewSyscallError("adjtimex", err)
}

// Slew adds to the clock at 0.5 ms a second, see adjtime(3). It replaces the last slew.
func (*Kernel) Slew(by time.Duration) error {
	_, err := unix.Adjtimex(&unix.Timex{Modes: unix.ADJ_OFFSET_SINGLESHOT, Offset: max(by, -maxSlew).Microseconds()})
	return os.NewSyscallError("adjtimex", err)
}

// SetByOthers reports whether a process has set the clock since Step.
func (k *Kernel) SetByOthers() bool {
	const slack = int64(time.Millisecond)
	boot := bootTime()
	return boot.earliest > k.boot.latest+slack || boot.latest < k.boot.earliest-slack
}

// bootTime returns the time of the boot by today's clock. Only a step changes it.
func bootTime() span {
	var uptime unix.Timespec
	before := time.Now()
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime) // it fails only for an unknown clock
	after := time.Now()
	return span{earliest: before.UnixNano() - uptime.Nano(), latest: after.UnixNano() - uptime.Nano()}
}
