package sandbox

import (
	"fmt"
	"math"
	"runtime"
	"unsafe"

	seccomp "github.com/elastic/go-seccomp-bpf"
	"github.com/elastic/go-seccomp-bpf/arch"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// abis are the calling conventions that a program can use on each machine.
var abis = map[string][]*arch.Info{
	"amd64": {arch.X86_64, arch.X32, arch.I386},
	"arm64": {arch.AARCH64, arch.ARM},
}

// rule lets a system call fail, depending on one argument.
type rule struct {
	call     string
	errno    unix.Errno // 0 skips the call, and reports success
	asks     bool       // the filter's listener answers in place of the error
	onlyUnix bool       // the rule holds only if the first argument is AF_UNIX
	argument uint32
	pointer  bool     // the kernel ignores the upper 32 bits of all other arguments here
	only     []uint32 // if set, only these values fail
	bits     uint32   // if set, only values with one of these bits fail
	atLeast  uint32   // if set, only this signed value and higher ones fail
	except   []uint32 // else all values but these fail
}

// families stay inside a network namespace. Others, such as AF_VSOCK, pass beside its link.
var families = []uint32{
	unix.AF_UNIX,
	unix.AF_INET,
	unix.AF_INET6,
	unix.AF_NETLINK, //nolint:forbidigo // opens no socket
}

// Operations of socketcall(2), from linux/net.h.
const (
	callSocket     = 1
	callConnect    = 3
	callSocketpair = 8
)

var rules = []rule{
	// These put input into a terminal. The user's shell would run it later, outside the sandbox.
	{call: "ioctl", errno: unix.EPERM, argument: 1, only: []uint32{unix.TIOCSTI, unix.TIOCLINUX}},
	{call: "socket", errno: unix.EAFNOSUPPORT, except: families},
	{call: "socketpair", errno: unix.EAFNOSUPPORT, except: families},
	// These two take the family from memory, where a filter cannot read it.
	{call: "socketcall", errno: unix.ENOSYS, only: []uint32{callSocket, callSocketpair}},
	{call: "io_uring_setup", errno: unix.ENOSYS},
	// With a third argument the kernel starts a program on the host, for example to resolve a name.
	{call: "request_key", errno: unix.EPERM, argument: 2, pointer: true, except: []uint32{0}},
}

// verdict returns the instructions that allow or deny the rule's call.
func (r rule) verdict() ([]bpf.Instruction, error) {
	p := seccomp.NewProgram()
	deny := p.NewLabel()
	allow := p.NewLabel()
	if r.onlyUnix {
		p.LdLo(0)
		p.JmpIfTrue(bpf.JumpNotEqual, unix.AF_UNIX, allow)
	}
	if r.pointer {
		p.LdHi(r.argument)
		p.JmpIfTrue(bpf.JumpNotEqual, 0, deny)
	}
	p.LdLo(r.argument)
	for _, value := range r.except {
		p.JmpIfTrue(bpf.JumpEqual, value, allow)
	}
	for _, value := range r.only {
		p.JmpIfTrue(bpf.JumpEqual, value, deny)
	}
	if r.bits != 0 {
		p.JmpIfTrue(bpf.JumpBitsSet, r.bits, deny)
	}
	if r.atLeast != 0 {
		p.JmpIfTrue(bpf.JumpGreaterThan, math.MaxInt32, allow)
		p.JmpIfTrue(bpf.JumpGreaterOrEqual, r.atLeast, deny)
	}
	if r.only != nil || r.bits != 0 || r.atLeast != 0 {
		p.Ret(seccomp.ActionAllow)
	}
	p.SetLabel(deny)
	p.Ret(seccomp.ActionErrno | seccomp.Action(r.errno))
	p.SetLabel(allow)
	p.Ret(seccomp.ActionAllow)
	program, err := p.Assemble()
	action := uint32(seccomp.ActionErrno) | uint32(r.errno)
	if r.asks {
		action = unix.SECCOMP_RET_USER_NOTIF
	}
	if err == nil { // the library turns an errno of 0 into EPERM
		program[len(program)-2] = bpf.RetConstant{Val: action}
	}
	return program, err
}

// Offsets in struct seccomp_data.
const (
	callAt = 0
	archAt = 4
)

// filter applies the rules to each ABI of a machine. A seccomp.Policy would not do: it lets all
// 32-bit calls pass, and compares bits that the kernel ignores.
func filter(machine string, rules []rule) (program []bpf.Instruction, _ error) {
	if abis[machine] == nil {
		return nil, fmt.Errorf("the system calls of %s are not known", machine)
	}
	for _, r := range rules {
		verdict, err := r.verdict()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.call, err)
		}
		for _, abi := range abis[machine] {
			// By number, because x32 has two for some calls.
			for number, call := range abi.SyscallNumbers {
				if call != r.call {
					continue
				}
				program = append(program,
					bpf.LoadAbsolute{Off: archAt, Size: 4},
					bpf.JumpIf{Val: uint32(abi.ID), SkipFalse: uint8(2 + len(verdict))},
					bpf.LoadAbsolute{Off: callAt, Size: 4},
					bpf.JumpIf{Val: uint32(number | abi.SeccompMask), SkipFalse: uint8(len(verdict))})
				program = append(program, verdict...)
			}
		}
	}
	return append(program, bpf.RetConstant{Val: uint32(seccomp.ActionAllow)}), nil
}

// filterCalls applies the rules to this thread and its children. Each call may have one rule.
func filterCalls(rules []rule) error {
	if _, err := loadFilter(rules, 0); err != nil {
		return fmt.Errorf("filter system calls: %w (the kernel needs CONFIG_SECCOMP_FILTER)", err)
	}
	return nil
}

// loadFilter returns the filter's listener, if the flags ask for one.
func loadFilter(rules []rule, flags uintptr) (listener int, _ error) {
	program, err := filter(runtime.GOARCH, rules)
	if err != nil {
		return 0, err
	}
	raw, err := bpf.Assemble(program)
	if err != nil {
		return 0, err
	}
	loaded := unix.SockFprog{Len: uint16(len(raw)), Filter: (*unix.SockFilter)(unsafe.Pointer(&raw[0]))}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP,
		unix.SECCOMP_SET_MODE_FILTER, flags|unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW, uintptr(unsafe.Pointer(&loaded)))
	if errno != 0 {
		return 0, errno
	}
	return int(fd), nil
}
