package learned

import (
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// patience is the wait for a writer that may have been killed or stopped in a change. Going on
// without it can close an address, but never opens one.
const patience = 5 * time.Second

// Lock orders the writers of a node: during an upgrade the old one finishes its queries
// beside the new one. Each must have opened the same file by itself.
type Lock struct {
	*os.File
	// taken is the file's first word. A file lock would cost each query two system calls.
	taken *atomic.Uint32
}

// join makes this process a writer until it ends.
func (l *Lock) join() error {
	const size = 4
	if err := l.Truncate(size); err != nil {
		return err
	}
	shared, err := unix.Mmap(int(l.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	l.taken = (*atomic.Uint32)(unsafe.Pointer(&shared[0]))
	return unix.FcntlFlock(l.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK})
}

func (l *Lock) while(f func() error) error {
	const pause = time.Millisecond
	for waited := time.Duration(0); l.taken.Swap(1) != 0 && l.Others() && waited < patience; waited += pause {
		time.Sleep(pause)
	}
	defer l.taken.Store(0)
	return f()
}

// Others returns true if a writer exists that does not use this open file.
func (l *Lock) Others() bool {
	probe := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(l.Fd(), unix.F_OFD_GETLK, &probe) != nil || probe.Type != unix.F_UNLCK
}
