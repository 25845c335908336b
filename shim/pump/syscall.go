package pump

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// The pump's descriptors never block, so it reads and writes them without telling Go's
// scheduler. An ordinary call wakes the runtime's monitor thread, which then polls every
// 20 microseconds. That costs more than the packet.

func rawRead(fd int, b []byte) (int, error)  { return rawTransfer(unix.SYS_READ, fd, b) }
func rawWrite(fd int, b []byte) (int, error) { return rawTransfer(unix.SYS_WRITE, fd, b) }

func rawTransfer(call uintptr, fd int, b []byte) (int, error) {
	n, _, errno := unix.RawSyscall(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// The monitor thread also preempts goroutines. With one CPU, a receiver that never waits would
// stop all others while that thread sleeps. A sender does wait, for credit.
const (
	longRunBytes  = 2 << 20 // a few milliseconds of work
	readCostBytes = 4 << 10 // a call takes about as long as this many bytes
)

// fairReader is rawRead, with an ordinary call after a long run without a wait.
type fairReader struct{ runBytes int }

func (r *fairReader) read(fd int, b []byte) (int, error) {
	read := rawRead
	if r.runBytes >= longRunBytes {
		read, r.runBytes = unix.Read, 0
	}
	n, err := read(fd, b)
	if err != nil {
		r.runBytes = 0
		return 0, err
	}
	r.runBytes += n + readCostBytes
	return n, nil
}
