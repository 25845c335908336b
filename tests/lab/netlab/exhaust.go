package netlab

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

// Exhaust allows this process to open only so many more descriptors, until you call the
// returned function. It needs no private host.
func Exhaust(t testing.TB, spare int) (restore func()) {
	t.Helper()
	var was unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	// An open cannot find the free numbers: accept takes one for a moment, also without a caller.
	now := was
	for now.Cur = uint64(unix.Stderr) + 1; spare > 0; now.Cur++ {
		if _, err := unix.FcntlInt(uintptr(now.Cur), unix.F_GETFD, 0); errors.Is(err, unix.EBADF) {
			spare--
		}
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &now); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
			t.Fatal(err)
		}
	}
}
