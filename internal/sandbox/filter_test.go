package sandbox

import (
	"encoding/binary"
	"runtime"
	"testing"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// The numbers are those of the kernel's tables, so they also check the library's.
func TestFilterCoversEachABI(t *testing.T) {
	const x32, uring, high = 0x40000000, 425, 1 << 32
	for name, abi := range map[string]struct {
		machine                                         string
		id, ioctl, socket, pair, key, uring, socketcall uint32
	}{
		"x86_64":  {"amd64", unix.AUDIT_ARCH_X86_64, 16, 41, 53, 249, uring, 0},
		"x32":     {"amd64", unix.AUDIT_ARCH_X86_64, x32 + 514, x32 + 41, x32 + 53, x32 + 249, x32 + uring, 0},
		"i386":    {"amd64", unix.AUDIT_ARCH_I386, 54, 359, 360, 287, uring, 102},
		"aarch64": {"arm64", unix.AUDIT_ARCH_AARCH64, 29, 198, 199, 218, uring, 0},
		"arm":     {"arm64", unix.AUDIT_ARCH_ARM, 54, 281, 288, 310, uring, 0},
	} {
		want := verdictChecker(t, name, abi.machine, abi.id, rules)
		for _, upper := range []uint64{0, high} {
			for family := range uint64(256) {
				confined := family == unix.AF_UNIX || family == unix.AF_INET || family == unix.AF_INET6 || family == unix.AF_NETLINK
				want(confined, abi.socket, upper|family)
				want(confined, abi.pair, upper|family)
			}
			want(false, abi.ioctl, 0, upper|unix.TIOCSTI)
			want(false, abi.ioctl, 0, upper|unix.TIOCLINUX)
			want(true, abi.ioctl, 0, upper|unix.TIOCGWINSZ)
			want(abi.socketcall == 0, abi.socketcall, upper|callSocket)
		}
		want(false, abi.uring)
		want(false, abi.key, 1, 1, 1)
		want(false, abi.key, 1, 1, high)
		want(true, abi.key, 1, 1, 0)
	}
}

// verdictChecker returns a function that checks the verdict of a filter on a call.
func verdictChecker(
	t *testing.T, name, machine string, id uint32, rules []rule,
) func(allowed bool, call uint32, args ...uint64) {
	program, err := filter(machine, rules)
	if err != nil {
		t.Fatal(err)
	}
	vm, err := bpf.NewVM(program)
	if err != nil {
		t.Fatal(err)
	}
	return func(allowed bool, call uint32, args ...uint64) {
		t.Helper()
		words := [16]uint32{call, id}
		for i, a := range args {
			words[4+2*i] = uint32(a)
			words[5+2*i] = uint32(a >> 32)
		}
		data, _ := binary.Append(nil, binary.BigEndian, words) // the VM reads words as in a packet
		if got, err := vm.Run(data); err != nil || (got == unix.SECCOMP_RET_ALLOW) != allowed {
			t.Errorf("%s: call %d%v: %#x, %v", name, call, args, got, err)
		}
	}
}

func TestStrictFilterCoversEachABI(t *testing.T) {
	const x32, clone3 = 0x40000000, 435
	for name, abi := range map[string]struct {
		machine                                                string
		id, base, socket, pair, clone, unshare, setns, connect uint32
	}{
		"x86_64":  {"amd64", unix.AUDIT_ARCH_X86_64, 0, 41, 53, 56, 272, 308, 42},
		"x32":     {"amd64", unix.AUDIT_ARCH_X86_64, x32, 41, 53, 56, 272, 308, 42},
		"i386":    {"amd64", unix.AUDIT_ARCH_I386, 0, 359, 360, 120, 310, 346, 362},
		"aarch64": {"arm64", unix.AUDIT_ARCH_AARCH64, 0, 198, 199, 220, 97, 268, 203},
		"arm":     {"arm64", unix.AUDIT_ARCH_ARM, 0, 281, 288, 120, 337, 375, 283},
	} {
		want := verdictChecker(t, name, abi.machine, abi.id, strictRules)
		for bit := range 32 {
			flag := uint64(1) << bit
			want(flag != unix.CLONE_NEWUSER, abi.base+abi.clone, flag|uint64(unix.SIGCHLD))
			want(flag != unix.CLONE_NEWUSER, abi.base+abi.unshare, flag)
		}
		want(false, abi.base+clone3)
		want(false, abi.base+abi.setns)

		want = verdictChecker(t, name, abi.machine, abi.id, connectorRules)
		want(false, abi.base+abi.connect)
		for kind, keepsPeer := range map[uint64]bool{
			unix.SOCK_STREAM:    true,
			unix.SOCK_SEQPACKET: true,
			unix.SOCK_DGRAM:     false,
			unix.SOCK_RAW:       false,
		} {
			kind |= unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK
			want(true, abi.base+abi.socket, unix.AF_INET, kind)
			want(keepsPeer, abi.base+abi.socket, 1<<32|unix.AF_UNIX, kind)
			want(keepsPeer, abi.base+abi.pair, unix.AF_UNIX, kind)
		}
		if got := (&call{abi: abi.id, number: int32(abi.base + abi.connect)}).name(); abi.machine == runtime.GOARCH &&
			got != "connect" {
			t.Errorf("%s: the connector takes connect for %q", name, got)
		}
	}
}

func TestFilterOnHighDescriptors(t *testing.T) {
	const statx, workingDir = 332, 1<<64 + unix.AT_FDCWD
	high := []rule{{call: "statx", asks: true, atLeast: 1008}}
	want := verdictChecker(t, "x86_64", "amd64", unix.AUDIT_ARCH_X86_64, high)
	for fd, passes := range map[uint64]bool{0: true, 1007: true, 1008: false, 1<<31 - 1: false, workingDir: true} {
		want(passes, statx, fd)
	}
}
