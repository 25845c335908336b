package pump

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/rawio"
)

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
		return rawio.Read(fd, b)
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
			return rawio.Read(fd, b)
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

// newFairReader returns a reader of several messages at once, or a plain one if messageBytes is 0.
func newFairReader(messageBytes int) rawio.Transfer {
	if messageBytes == 0 {
		return rawio.Fair(rawio.Read, unix.Read)
	}
	messages := &messageReader{messageBytes: messageBytes}
	return rawio.Fair(messages.read, unix.Read)
}
