package rootfs

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"mknet/mk-agent/internal/mounts"
)

// Follow moves this process to the new root, if another process has run switch_root. That
// program mounts the new root on / and enters it alone, and leaves the others in an empty one.
func Follow() (moved bool, err error) {
	if sameFile("/", mounts.Top) {
		return false, nil
	}
	inRoot := sameFile("/", ".")
	if err := unix.Chroot(mounts.Top); err != nil {
		return false, fmt.Errorf("chroot: %w", err)
	}
	if inRoot {
		err = os.Chdir("/")
	}
	return true, err
}

// sameFile is also true if a path cannot be examined.
func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA != nil || errB != nil || os.SameFile(infoA, infoB)
}

// pollMillis is the interval of Watch if the kernel does not announce changes to this process.
const pollMillis = 500

// Watch calls changed after each change of the mounts, until ctx ends.
func Watch(ctx context.Context, changed func()) error {
	stopped, stop, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("watch the mounts: %w", err)
	}
	defer stopped.Close()
	context.AfterFunc(ctx, func() { _ = stop.Close() })
	fds := []unix.PollFd{{Fd: int32(stopped.Fd()), Events: unix.POLLIN}}
	timeout := pollMillis
	if table, err := mounts.OpenInPrivateProc("self/mounts", os.O_RDONLY); err == nil {
		defer table.Close()
		fds = append(fds, unix.PollFd{Fd: int32(table.Fd()), Events: unix.POLLPRI}) // proc_pid_mounts(5)
		timeout = -1
	}
	for ctx.Err() == nil {
		changed()
		_, _ = unix.Poll(fds, timeout) // a signal only causes one more call
	}
	return nil
}
