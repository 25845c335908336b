package link

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// The seal refuses a truncation before the write.
func TestMountedResolvConfIsNeverEmpty(t *testing.T) {
	fd, err := unix.MemfdCreate("resolv.conf", unix.MFD_ALLOW_SEALING|unix.MFD_CLOEXEC)
	netlab.Must(t, err)
	defer unix.Close(fd)
	path := fmt.Sprint("/proc/self/fd/", fd)
	netlab.Must(t, os.WriteFile(path, []byte("old"), 0o644))
	_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_SHRINK)
	netlab.Must(t, err)
	netlab.Must(t, writeInPlace(path, []byte("newer")))
	if got, err := os.ReadFile(path); string(got) != "newer" {
		t.Errorf("got %q, %v; want the new text", got, err)
	}
}
