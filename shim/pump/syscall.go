package pump

import (
	"errors"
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

// messagesPerRead covers a largest packet on the multikernel transport. More would delay the
// credit for it.
const messagesPerRead = 17

// mmsghdr is the struct of that name in include/linux/socket.h.
type mmsghdr struct {
	header unix.Msghdr
	bytes  uint32
}

// messageReader reads several messages with one call. A plain read returns only one
// (mk_transport_stream_dequeue in net/vmw_vsock/mk_transport.c).
type messageReader struct {
	messageBytes int
	unsupported  bool // the descriptor is no socket, or a seccomp filter refuses the call
	headers      [messagesPerRead]mmsghdr
	slots        [messagesPerRead]unix.Iovec
}

func (r *messageReader) read(fd int, b []byte) (int, error) {
	slots := min(messagesPerRead, len(b)/r.messageBytes)
	if slots == 0 || r.unsupported {
		return rawRead(fd, b)
	}
	for i := range slots {
		r.slots[i].Base = &b[i*r.messageBytes]
		r.slots[i].SetLen(r.messageBytes)
		r.headers[i].header = unix.Msghdr{Iov: &r.slots[i], Iovlen: 1}
	}
	messages, _, errno := unix.RawSyscall6(
		unix.SYS_RECVMMSG, uintptr(fd), uintptr(unsafe.Pointer(&r.headers)), uintptr(slots), 0, 0, 0)
	if errno != 0 {
		r.unsupported = errors.Is(errno, unix.ENOTSOCK) || errors.Is(errno, unix.ENOSYS) || errors.Is(errno, unix.EPERM)
		if r.unsupported {
			return rawRead(fd, b)
		}
		return 0, errno
	}
	// Close the gaps behind short messages. At the end of the connection all messages are empty.
	n := 0
	for i, h := range r.headers[:messages] {
		n += copy(b[n:], b[i*r.messageBytes:][:h.bytes])
	}
	return n, nil
}

// The monitor thread also preempts goroutines. With one CPU, a receiver that never waits would
// stop all others while that thread sleeps. A sender does wait, for credit.
const (
	longRunBytes  = 2 << 20 // a few milliseconds of work
	readCostBytes = 4 << 10 // a call takes about as long as this many bytes
)

// fairReader reads with raw calls, and with an ordinary one after a long run without a wait.
type fairReader struct {
	raw      func(fd int, b []byte) (int, error)
	runBytes int
}

// newFairReader returns a reader of several messages at once, or a plain one if messageBytes is 0.
func newFairReader(messageBytes int) *fairReader {
	if messageBytes == 0 {
		return &fairReader{raw: rawRead}
	}
	messages := &messageReader{messageBytes: messageBytes}
	return &fairReader{raw: messages.read}
}

func (r *fairReader) read(fd int, b []byte) (int, error) {
	read := r.raw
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
