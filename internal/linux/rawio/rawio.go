// Package rawio reads and writes non-blocking descriptors without telling Go's scheduler. An ordinary call wakes the
// runtime's monitor thread, which then polls every 20 microseconds. That costs more than a packet.
package rawio

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// Transfer is one read or write of a descriptor.
type Transfer func(fd int, b []byte) (int, error)

// Read is read(2). fd must be non-blocking.
func Read(fd int, b []byte) (int, error) { return transfer(unix.SYS_READ, fd, b) }

// Write is write(2). fd must be non-blocking.
func Write(fd int, b []byte) (int, error) { return transfer(unix.SYS_WRITE, fd, b) }

// ReadStart is pread(2) at offset 0. fd must be a file that never waits, such as a counter in /proc.
func ReadStart(fd int, b []byte) (int, error) { return transfer(unix.SYS_PREAD64, fd, b) }

func transfer(call uintptr, fd int, b []byte) (int, error) {
	data := unsafe.Pointer(unsafe.SliceData(b))
	n, _, errno := unix.RawSyscall6(call, uintptr(fd), uintptr(data), uintptr(len(b)), 0, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

const (
	longRunBytes  = 2 << 20 // a few milliseconds of work
	callCostBytes = 4 << 10 // a call takes about as long as this many bytes
)

// Fair returns a Transfer that calls raw, and ordinary after a long run without a wait. The monitor thread also
// preempts goroutines. With one CPU, a goroutine that never waits would stop all others while that thread sleeps.
func Fair(raw, ordinary Transfer) Transfer {
	runBytes := 0
	return func(fd int, b []byte) (int, error) {
		call := raw
		if runBytes >= longRunBytes {
			call = ordinary
			runBytes = 0
		}
		n, err := call(fd, b)
		if err != nil {
			runBytes = 0
			return 0, err
		}
		runBytes += n + callCostBytes
		return n, nil
	}
}
