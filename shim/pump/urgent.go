package pump

import (
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// longestWait is how soon a reader on a thread of its own notices the end of the session, or of its load.
	longestWait = 100 * time.Millisecond

	// From Linux 6.12, a waking thread preempts one with a longer slice. Its share of the CPU stays.
	shortSlice = 100 * time.Microsecond
)

var threadsReserved atomic.Bool

// ReserveThreads lets small packets overtake bulk traffic on the CPUs too. It raises GOMAXPROCS
// by two, so it is for a program that runs one session at a time. Call it before Run.
func ReserveThreads() {
	if !threadsReserved.Swap(true) {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 2)
	}
}

// urgentReader reads for the latency lane. Go looks at its poller only if a thread has nothing else to
// do. So in a busy session this reader waits on a thread of its own. An idle session is faster with the poller.
//
// Only one goroutine may read, and it must call leave at its end.
type urgentReader struct {
	syscall.RawConn
	load  *load
	phase uint32 // of load, when the reader has last looked
	busy  bool   // the reader has a thread of its own

	try, step func(fd uintptr) bool // fields, so that no packet allocates
	done      bool
}

// reader returns raw, or an urgentReader if the lane needs one.
func (l *lane) reader(raw syscall.RawConn) (_ syscall.RawConn, leave func()) {
	if l.index == 0 || raw == nil || !threadsReserved.Load() {
		return raw, func() {}
	}
	u := &urgentReader{RawConn: raw, load: &l.s.load}
	u.step = u.tryOrWait
	return u, func() { u.setBusy(false) }
}

// Read starts again after each wait, because only RawConn sees a deadline or a Close.
func (u *urgentReader) Read(try func(fd uintptr) bool) (err error) {
	for u.try, u.done = try, false; !u.done && err == nil; {
		err = u.RawConn.Read(u.step)
	}
	return err
}

func (u *urgentReader) tryOrWait(fd uintptr) bool {
	if u.done = u.try(fd); u.done {
		return true
	}
	if phase := u.load.phase.Load(); phase != u.phase {
		u.phase = phase
		u.setBusy(false) // also from one busy phase to the next, because the agent changes its threads' policy then
		u.setBusy(isBusy(phase))
	}
	if u.busy { // after an error, the next try tells more
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(longestWait.Milliseconds()))
	}
	return u.busy
}

func (u *urgentReader) setBusy(busy bool) {
	switch {
	case busy && !u.busy:
		runtime.LockOSThread() //nolint:forbidigo // the slice belongs to a thread; its namespaces stay
		setSlice(shortSlice)
	case !busy && u.busy:
		setSlice(0)
		runtime.UnlockOSThread()
	}
	u.busy = busy
}

// setSlice lets the thread preempt others when it wakes. It keeps the nice value, and leaves a thread with another
// policy alone, except that of a busy mk-agent. 0 is the kernel's default. A failure only costs latency.
func setSlice(slice time.Duration) {
	attr, err := unix.SchedGetAttr(0, 0)
	if err != nil {
		return
	}
	busyAgent := attr.Policy == unix.SCHED_BATCH && attr.Nice < 0
	if attr.Policy == unix.SCHED_NORMAL || busyAgent {
		attr.Policy = unix.SCHED_NORMAL
		attr.Runtime = uint64(slice)
		_ = unix.SchedSetAttr(0, attr, 0)
	}
}
