package learned

import (
	"runtime"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// element runs BPF_MAP_LOOKUP_ELEM or BPF_MAP_UPDATE_ELEM, and returns the errno. The library's
// reflection and wrapped errors cost a tenth of a query's CPU. K and V must be the map's types.
func element[K Key | NameKey, V Entry | Name](command uintptr, m *ebpf.Map, key *K, value *V, flags uint64) error {
	attr := struct { // union bpf_attr in include/uapi/linux/bpf.h, on a 64-bit machine
		fd, _ uint32
		key   *K
		value *V
		flags uint64
	}{fd: uint32(m.FD()), key: key, value: value, flags: flags}
	_, _, errno := unix.RawSyscall(unix.SYS_BPF, command, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr))
	runtime.KeepAlive(m)
	if errno != 0 {
		return errno
	}
	return nil
}
