package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// signalPoll is how often a blocked call checks its caller for a signal. The kernel has no event for that.
	signalPoll = 100 * time.Millisecond
	// interruptSignal ends a system call of one of our threads. Go unblocks it in each, and its handler does nothing.
	interruptSignal = unix.SIGPROF
	// errRestart is ERESTARTSYS of linux/errno.h. When the kernel delivers the caller's signal, it repeats the call or
	// returns EINTR, as the handler's SA_RESTART says. A caller without a signal would see the number itself.
	errRestart = unix.Errno(512)
)

// allowInterrupts takes SA_RESTART from Go's handler of interruptSignal.
func allowInterrupts() error {
	const saRestart = 0x10000000
	var action struct{ handler, flags, restorer, mask uint64 } // the kernel's struct sigaction on amd64 and arm64
	pointer := unsafe.Pointer(&action)
	size := unsafe.Sizeof(action.mask)
	_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(interruptSignal), 0, uintptr(pointer), size, 0, 0)
	if errno == 0 {
		action.flags &^= saRestart
		_, _, errno = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(interruptSignal), uintptr(pointer), 0, size, 0, 0)
	}
	if errno != 0 {
		return os.NewSyscallError("rt_sigaction", errno)
	}
	return nil
}

// interruptibly runs a system call for c, on a locked thread. It returns EINTR only if that call blocks while the
// caller has a signal or has died. So the socket is in the state that the caller's own interrupted call would leave.
func (l callListener) interruptibly(c *call, systemCall func() error) error {
	thread := unix.Gettid()
	var mu sync.Mutex
	var poll *time.Timer
	mu.Lock()
	poll = time.AfterFunc(signalPoll, func() {
		mu.Lock()
		defer mu.Unlock()
		if poll == nil { // the thread has other work by now
			return
		}
		if l.isInterrupted(c) {
			_ = unix.Tgkill(os.Getpid(), thread, interruptSignal) // if it comes before the call, the next one acts
		}
		poll.Reset(signalPoll)
	})
	mu.Unlock()

	err := systemCall()
	for errors.Is(err, unix.EINTR) && !l.isInterrupted(c) { // the signal was our own, such as SIGCHLD
		err = systemCall()
	}
	mu.Lock()
	defer mu.Unlock()
	poll.Stop()
	poll = nil
	return err
}

// isInterrupted reports whether the caller has died, or has a signal to handle. The caller sleeps in state S until a
// signal wakes it, and then in state D: see seccomp_do_user_notification in kernel/seccomp.c of Linux 6.1 and 6.12.
// The masks of pending signals would not tell which thread the kernel has chosen.
func (l callListener) isInterrupted(c *call) bool {
	// /proc/N/stat would add up all threads of the process.
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/stat", c.thread)) // a dead caller has none
	afterName := stat[bytes.LastIndexByte(stat, ')')+1:]
	return bytes.HasPrefix(afterName, []byte(" D")) || !l.waits(c)
}
