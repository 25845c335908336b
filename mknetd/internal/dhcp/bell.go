package dhcp

import (
	"errors"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// bell waits for many sockets at once. Guests ask only while they boot, and a goroutine for
// each of them would keep a stack and a buffer for ever.
type bell struct {
	fd   int
	file *os.File // owns fd
}

func newBell() (*bell, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return &bell{fd, os.NewFile(uintptr(fd), "epoll")}, nil
}

// arm makes the bell ring once if the socket has a datagram. op is EPOLL_CTL_ADD at first,
// and then EPOLL_CTL_MOD.
func (b *bell) arm(op int, socket *net.UDPConn, id int32) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var armed error
	err = raw.Control(func(fd uintptr) {
		armed = unix.EpollCtl(b.fd, op, int(fd), &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT, Fd: id})
	})
	return errors.Join(err, armed)
}

// wait returns the ID of a socket with a datagram, or an error after the file is closed.
func (b *bell) wait() (id int32, err error) {
	raw, err := b.file.SyscallConn()
	if err != nil {
		return 0, err
	}
	var event [1]unix.EpollEvent
	err = raw.Read(func(fd uintptr) bool {
		n, _ := unix.EpollWait(int(fd), event[:], 0) // without a timeout no signal interrupts it
		return n > 0
	})
	return event[0].Fd, err
}
