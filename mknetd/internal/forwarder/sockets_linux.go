package forwarder

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A socket carries one query at a time, and its random port is given up after portTime: too
// soon for a forger to find it. A port for each query would let a few endpoints fill the
// host's conntrack table.
const portTime = 500 * time.Millisecond

// socket is connected to a server.
type socket struct {
	fd       int
	server   netip.AddrPort
	retires  time.Time
	exchange *exchange // nil: idle
}

// sockets are the UDP sockets to the servers, and the epoll that waits for them.
type sockets struct {
	epoll  int
	alarm  *os.File // an eventfd
	all    map[int]*socket
	idle   map[netip.AddrPort][]*socket
	events [64]unix.EpollEvent
}

func newSockets() (*sockets, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create an epoll: %w", err)
	}
	s := &sockets{epoll: epoll, all: map[int]*socket{}, idle: map[netip.AddrPort][]*socket{}}
	alarm, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err == nil {
		s.alarm = os.NewFile(uintptr(alarm), "alarm")
		err = unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, alarm, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT, Fd: int32(alarm)})
	}
	if err != nil {
		s.close()
		return nil, fmt.Errorf("create an eventfd: %w", err)
	}
	return s, nil
}

func (s *sockets) watch(fd int) error {
	return unix.EpollCtl(s.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
}

func (s *sockets) unwatch(fd int) { _ = unix.EpollCtl(s.epoll, unix.EPOLL_CTL_DEL, fd, nil) }

// wake ends one wait. Another goroutine may call it, also after close.
func (s *sockets) wake() { _, _ = s.alarm.Write([]byte{1, 7: 0}) }

// wait returns the readable sockets. It returns every tickTime while there are sockets.
func (s *sockets) wait() ([]unix.EpollEvent, error) {
	limit := -1
	if len(s.all) > 0 {
		limit = int(tickTime.Milliseconds())
	}
	n, err := unix.EpollWait(s.epoll, s.events[:], limit)
	if errors.Is(err, unix.EINTR) {
		return nil, nil
	}
	return s.events[:max(n, 0)], err
}

func (s *sockets) take(server netip.AddrPort, now time.Time) (*socket, error) {
	for idle := s.idle[server]; len(idle) > 0; idle = s.idle[server] {
		last := idle[len(idle)-1]
		s.idle[server] = idle[:len(idle)-1]
		if now.Before(last.retires) {
			return last, nil
		}
		s.discard(last)
	}
	family, address := sockaddr(server)
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(unix.Connect(fd, address), s.watch(fd)); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	s.all[fd] = &socket{fd: fd, server: server, retires: now.Add(portTime)}
	return s.all[fd], nil
}

func sockaddr(a netip.AddrPort) (family int, _ unix.Sockaddr) {
	if a.Addr().Is4() {
		return unix.AF_INET, &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	link, _ := strconv.Atoi(a.Addr().Zone())
	return unix.AF_INET6, &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port()), ZoneId: uint32(link)}
}

// give takes back a socket that has got its reply.
func (s *sockets) give(one *socket) {
	one.exchange = nil
	s.idle[one.server] = append(s.idle[one.server], one)
}

func (s *sockets) discard(one *socket) {
	delete(s.all, one.fd)
	_ = unix.Close(one.fd) // a datagram socket has nothing to flush
}

func (s *sockets) expire(now time.Time) {
	for server, idle := range s.idle {
		s.idle[server] = slices.DeleteFunc(idle, func(one *socket) bool {
			if now.Before(one.retires) {
				return false
			}
			s.discard(one)
			return true
		})
	}
}

func (s *sockets) close() {
	for _, one := range s.all {
		s.discard(one)
	}
	s.alarm.Close()
	_ = unix.Close(s.epoll)
}
