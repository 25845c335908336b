package enclosure

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// dropPrivileges keeps the children of this thread from gaining capabilities, also by sudo.
func dropPrivileges() error {
	for capability := uintptr(0); ; capability++ {
		if err := unix.Prctl(unix.PR_CAPBSET_DROP, capability, 0, 0, 0); errors.Is(err, unix.EINVAL) {
			break // the kernel has no more
		} else if err != nil {
			return fmt.Errorf("drop capability %d: %w", capability, err)
		}
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	return forbidTyping()
}

// The numbers of ioctl for 32-bit programs: i386 and arm, and x32. As 64-bit calls, they never
// have a terminal's request as their second argument.
const ioctl32, ioctlX32 = 54, 0x40000202

// Offsets in struct seccomp_data, on a little-endian machine.
const callAt, secondArgumentAt = 0, 24

// forbidTyping denies the requests that put input into a terminal. The shell that has started
// mknetd would run that input later, outside the enclosure.
func forbidTyping() error {
	program, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: callAt, Size: 4},
		bpf.JumpIf{Val: unix.SYS_IOCTL, SkipTrue: 2},
		bpf.JumpIf{Val: ioctl32, SkipTrue: 1},
		bpf.JumpIf{Val: ioctlX32, SkipFalse: 4},
		bpf.LoadAbsolute{Off: secondArgumentAt, Size: 4},
		bpf.JumpIf{Val: unix.TIOCSTI, SkipTrue: 1},
		bpf.JumpIf{Val: unix.TIOCLINUX, SkipFalse: 1},
		bpf.RetConstant{Val: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		bpf.RetConstant{Val: unix.SECCOMP_RET_ALLOW},
	})
	if err != nil {
		return err
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: (*unix.SockFilter)(unsafe.Pointer(&program[0]))}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW, uintptr(unsafe.Pointer(&filter))); errno != 0 {
		return fmt.Errorf("guard the terminal: %w (the kernel needs CONFIG_SECCOMP_FILTER)", errno)
	}
	return nil
}
