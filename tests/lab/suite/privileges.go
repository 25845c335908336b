package suite

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// CheckPrivileges returns nil if this process can make a private host, and run mknetd in it. The user ID does not
// tell: root in a container or in a user namespace cannot. scripts/host.sh asks the same before anything is compiled.
var CheckPrivileges = sync.OnceValue(func() error {
	if os.Geteuid() != 0 {
		return errors.New("you are not root")
	}
	if isOldKernel() {
		return errors.New("this kernel is older than Linux 6.1")
	}
	if !canMountBPF() || !canChangeNetwork() {
		return errors.New("root may not make namespaces and load eBPF programs here")
	}
	return nil
})

func isOldKernel() bool {
	var system unix.Utsname
	var major, minor int
	_ = unix.Uname(&system) // it fails only for a wrong address
	_, err := fmt.Sscanf(unix.ByteSliceToString(system.Release[:]), "%d.%d", &major, &minor)
	return err == nil && slices.Compare([]int{major, minor}, []int{6, 1}) < 0
}

// canMountBPF makes a bpffs, and attaches it nowhere. That needs CAP_SYS_ADMIN in the initial user namespace.
func canMountBPF() bool {
	fd, err := unix.Fsopen("bpf", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return unix.FsconfigCreate(fd) == nil
}

// canChangeNetwork also looks at /proc/sys, which is read-only in a container that only has added capabilities.
func canChangeNetwork() bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	isAdmin := err == nil && sets[0].Effective&(1<<unix.CAP_NET_ADMIN) != 0
	return isAdmin && unix.Access("/proc/sys/net/ipv4/ip_forward", unix.W_OK) == nil
}
