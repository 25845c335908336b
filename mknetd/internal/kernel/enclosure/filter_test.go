package enclosure

import (
	"encoding/binary"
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
		program, err := filter(abi.machine, rules)
		if err != nil {
			t.Fatal(err)
		}
		vm, err := bpf.NewVM(program)
		if err != nil {
			t.Fatal(err)
		}
		want := func(allowed bool, call uint32, args ...uint64) {
			t.Helper()
			words := [16]uint32{call, abi.id}
			for i, a := range args {
				words[4+2*i], words[5+2*i] = uint32(a), uint32(a>>32)
			}
			data, _ := binary.Append(nil, binary.BigEndian, words) // the VM reads words as in a packet
			if got, err := vm.Run(data); err != nil || (got == unix.SECCOMP_RET_ALLOW) != allowed {
				t.Errorf("%s: call %d%v: %#x, %v", name, call, args, got, err)
			}
		}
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
