package model

import (
	"encoding/binary"
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// program translates the system calls of one process into calls of sockets.
type program struct {
	pid                  int
	isInit               bool // the kernel stops with it
	k                    *Kernel
	notifications, pidfd int
	now                  notification
	sockets              map[uintptr]descriptor
}

// descriptor is an open socket. The program holds an eventfd in its place, which wakes Go's
// edge-triggered poller whenever the real kernel would.
type descriptor struct {
	*socket
	event int
}

// socketCalls are the calls that callSocket answers. Others fail on the eventfd.
var socketCalls = []uint32{
	unix.SYS_READ, unix.SYS_RECVFROM, unix.SYS_WRITE, unix.SYS_CLOSE, unix.SYS_SHUTDOWN, unix.SYS_BIND, unix.SYS_LISTEN, unix.SYS_ACCEPT4,
	unix.SYS_CONNECT, unix.SYS_GETSOCKNAME, unix.SYS_GETPEERNAME, unix.SYS_GETSOCKOPT, unix.SYS_SETSOCKOPT,
	unix.SYS_RECVMMSG,
}

func (p *program) answer() (int, error) {
	defer p.k.lock()()
	switch p.now.call {
	case unix.SYS_SOCKET:
		return p.open(p.k.socket())
	case unix.SYS_SYSINFO:
		return 0, p.storeValue(p.now.args[0], int64(time.Since(p.k.booted)/time.Second+1)) // the uptime, rounded up
	}
	s, ok := p.sockets[p.now.args[0]]
	if !ok {
		return 0, unix.EBADF
	}
	return p.callSocket(s.socket, p.now.args)
}

func (p *program) callSocket(s *socket, arg [6]uintptr) (int, error) {
	switch p.now.call {
	case unix.SYS_READ, unix.SYS_RECVFROM:
		b, err := s.read(int(arg[2]))
		return len(b), errors.Join(err, p.copy(unix.ProcessVMWritev, arg[1], b))
	case unix.SYS_RECVMMSG:
		return p.readMany(s, arg[1], int(arg[2]))
	case unix.SYS_WRITE:
		b := make([]byte, arg[2])
		if err := p.copy(unix.ProcessVMReadv, arg[1], b); err != nil {
			return 0, err
		}
		return s.write(b)
	case unix.SYS_CLOSE:
		return 0, p.close(arg[0])
	case unix.SYS_SHUTDOWN:
		return 0, s.shutdown(int(arg[1]))
	case unix.SYS_BIND:
		return 0, s.bind(p.loadAddr(arg[1]).Port)
	case unix.SYS_LISTEN:
		return 0, s.listen(int(arg[1]))
	case unix.SYS_ACCEPT4:
		next, err := s.accept()
		if err != nil {
			return 0, err
		}
		fd, err := p.open(next)
		return fd, errors.Join(err, p.storeAddr(next.remote))
	case unix.SYS_CONNECT:
		return 0, s.connect(p.loadAddr(arg[1]))
	case unix.SYS_GETSOCKNAME:
		return 0, p.storeAddr(s.local)
	case unix.SYS_GETPEERNAME:
		peer, err := s.peerName()
		return 0, errors.Join(err, p.storeAddr(peer))
	case unix.SYS_SETSOCKOPT:
		return 0, s.setOption(int(arg[1]), int(arg[2]), int(p.loadUint32(arg[3])))
	case unix.SYS_GETSOCKOPT:
		switch [2]uintptr{arg[1], arg[2]} {
		case [2]uintptr{unix.SOL_SOCKET, unix.SO_ERROR}:
			return 0, p.storeValue(arg[3], int32(s.takeError()))
		case [2]uintptr{unix.SOL_SOCKET, unix.SO_TYPE}:
			return 0, p.storeValue(arg[3], int32(unix.SOCK_STREAM))
		}
	}
	return 0, unix.ENOPROTOOPT
}

// readMany is do_recvmmsg of net/socket.c, for headers with one buffer each.
func (p *program) readMany(s *socket, headers uintptr, count int) (int, error) {
	// Of struct mmsghdr and struct iovec, with 64 bits.
	const headerBytes, iovAt, receivedAt, lengthAt = 64, 16, 56, 8
	if err := s.takeError(); err != 0 {
		return 0, err
	}
	for i := range count {
		header := headers + uintptr(i)*headerBytes
		iov := p.loadWord(header + iovAt)
		b, err := s.read(int(p.loadWord(iov + lengthAt)))
		if err != nil && i > 0 {
			return i, nil // only EAGAIN, because the state cannot change under the machine's lock
		}
		if err != nil {
			return 0, err
		}
		err = errors.Join(p.copy(unix.ProcessVMWritev, p.loadWord(iov), b), p.storeValue(header+receivedAt, uint32(len(b))))
		if err != nil {
			return 0, err
		}
		if i > 0 && len(b) > 0 {
			p.k.counts.SavedReads++
		}
	}
	return count, nil
}

// open gives the program a descriptor for s.
func (p *program) open(s *socket) (int, error) {
	event, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return 0, err
	}
	fd := uintptr(firstFD)
	for p.sockets[fd].socket != nil {
		fd++
	}
	p.sockets[fd] = descriptor{s, event}
	one := binary.NativeEndian.AppendUint64(nil, 1)
	s.wake = func() { _, _ = unix.Write(event, one) }
	return int(fd), p.give(event, fd)
}

// close leaves the eventfd in the program, where the next socket replaces it.
func (p *program) close(fd uintptr) error {
	d := p.sockets[fd]
	delete(p.sockets, fd)
	d.close()
	return unix.Close(d.event)
}

func (p *program) exit() {
	if p.isInit {
		p.k.Stop()
	}
	defer p.k.lock()()
	for fd := range p.sockets {
		_ = p.close(fd)
	}
	_, _ = unix.Close(p.notifications), unix.Close(p.pidfd)
}

// copy reads or writes the program's memory.
func (p *program) copy(transfer func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), at uintptr, b []byte) error {
	if len(b) == 0 {
		return nil
	}
	ours := []unix.Iovec{{Base: &b[0], Len: uint64(len(b))}}
	_, err := transfer(p.pid, ours, []unix.RemoteIovec{{Base: at, Len: len(b)}}, 0)
	return err
}

func (p *program) loadUint32(at uintptr) uint32 {
	b := make([]byte, 4)
	_ = p.copy(unix.ProcessVMReadv, at, b) // fails if the program was killed
	return binary.NativeEndian.Uint32(b)
}

func (p *program) loadWord(at uintptr) uintptr {
	b := make([]byte, 8)
	_ = p.copy(unix.ProcessVMReadv, at, b) // fails if the program was killed
	return uintptr(binary.NativeEndian.Uint64(b))
}

// loadAddr reads a struct sockaddr_vm.
func (p *program) loadAddr(at uintptr) Addr {
	return Addr{Port: p.loadUint32(at + 4), CID: p.loadUint32(at + 8)}
}

func (p *program) storeValue(at uintptr, value any) error {
	b, err := binary.Append(nil, binary.NativeEndian, value)
	return errors.Join(err, p.copy(unix.ProcessVMWritev, at, b))
}

// storeAddr writes an address and its length to the second and third argument.
func (p *program) storeAddr(a Addr) error {
	return errors.Join(
		p.storeValue(p.now.args[1], unix.RawSockaddrVM{Family: unix.AF_VSOCK, Port: a.Port, Cid: a.CID}),
		p.storeValue(p.now.args[2], uint32(unix.SizeofSockaddrVM)))
}
