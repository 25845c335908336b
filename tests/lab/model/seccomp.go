package model

import (
	"errors"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// firstFD is the lowest descriptor of a modelled socket. The filter knows them by that, so
// calls on other descriptors keep their speed.
const firstFD = 512

// Structures of seccomp_unotify(2).
type (
	notification struct {
		id        uint64
		thread, _ uint32 // flags
		call, _   uint32 // architecture
		_         uint64 // instruction pointer
		args      [6]uintptr
	}
	response struct {
		id    uint64
		value int64
		errno int32 // negative
		flags uint32
	}
	addFD struct {
		id                           uint64
		flags, ours, theirs, fdFlags uint32
	}
)

// installFilter passes the modelled calls of this thread to the descriptor that it returns.
func installFilter() (int, error) {
	loadCall, loadFirstArg := bpf.LoadAbsolute{Off: 0, Size: 4}, bpf.LoadAbsolute{Off: 16, Size: 4} // of struct seccomp_data
	notify, allow := bpf.RetConstant{Val: unix.SECCOMP_RET_USER_NOTIF}, bpf.RetConstant{Val: unix.SECCOMP_RET_ALLOW}
	filter := []bpf.Instruction{
		loadCall,
		bpf.JumpIf{Val: unix.SYS_SYSINFO, SkipFalse: 1},
		notify,
		bpf.JumpIf{Val: unix.SYS_SOCKET, SkipFalse: 4},
		loadFirstArg,
		bpf.JumpIf{Val: unix.AF_VSOCK, SkipFalse: 1},
		notify, allow,
	}
	for _, call := range socketCalls {
		filter = append(filter, bpf.JumpIf{Val: call, SkipFalse: 4},
			loadFirstArg, bpf.JumpIf{Cond: bpf.JumpGreaterOrEqual, Val: firstFD, SkipFalse: 1}, notify, allow)
	}
	raw, err := bpf.Assemble(append(filter, allow))
	if err != nil {
		return 0, err
	}
	// Without WAIT_KILLABLE_RECV, a signal would restart a call that the model has made.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	prog := unix.SockFprog{Len: uint16(len(raw)), Filter: (*unix.SockFilter)(unsafe.Pointer(&raw[0]))}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&prog)))
	if errno != 0 {
		return 0, errno
	}
	// Program and model take turns, so one CPU is faster (Linux 6.6).
	_ = unix.IoctlSetInt(int(fd), unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	return int(fd), nil
}

// serve answers calls until the program has ended. The ioctls fail if the program is
// killed meanwhile.
func (p *program) serve() {
	defer p.exit()
	for fds := []unix.PollFd{{Fd: int32(p.notifications), Events: unix.POLLIN}, {Fd: int32(p.pidfd), Events: unix.POLLIN}}; ; {
		if _, err := unix.Poll(fds, -1); err != nil {
			continue // a signal
		}
		if fds[1].Revents != 0 {
			return
		}
		p.now = notification{}
		if fds[0].Revents&unix.POLLIN == 0 || ioctl(p.notifications, unix.SECCOMP_IOCTL_NOTIF_RECV, &p.now) != nil {
			continue
		}
		reply := p.reply()
		_ = ioctl(p.notifications, unix.SECCOMP_IOCTL_NOTIF_SEND, &reply)
	}
}

// reply answers the current call. The program's descendants inherit its filter, but get no vsock.
func (p *program) reply() response {
	isDescendant := unix.Tgkill(p.pid, int(p.now.thread), 0) != nil
	switch {
	case isDescendant && p.now.call == unix.SYS_SOCKET:
		return response{id: p.now.id, errno: -int32(unix.EAFNOSUPPORT)}
	case isDescendant:
		return response{id: p.now.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	}
	value, err := p.answer()
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return response{id: p.now.id, errno: -int32(errno)}
	}
	return response{id: p.now.id, value: int64(value)}
}

// give makes our descriptor the program's descriptor theirs. It replaces an open one.
func (p *program) give(ours int, theirs uintptr) error {
	return ioctl(p.notifications, unix.SECCOMP_IOCTL_NOTIF_ADDFD,
		&addFD{p.now.id, unix.SECCOMP_ADDFD_FLAG_SETFD, uint32(ours), uint32(theirs), unix.O_CLOEXEC})
}

func ioctl[T any](fd int, request uintptr, arg *T) error {
	for {
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(arg))); errno {
		case 0:
			return nil
		case unix.EINTR:
		default:
			return errno
		}
	}
}
