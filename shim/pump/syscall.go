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
