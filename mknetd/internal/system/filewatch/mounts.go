package filewatch

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"mknet/internal/wakeup"
)

const mountsPath = "/proc/self/mounts"

// mountTable reports each mount and unmount, for which inotify has no event. See proc_pid_mounts(5).
type mountTable struct {
	file    *os.File
	changed wakeup.Signal
	ended   chan struct{} // closed after close, or an error
}

// watchMounts opens the table twice. The kernel tells each descriptor of a change only once (fs/proc_namespace.c,
// mounts_poll), and Go's poller does not pass on why it wakes a reader.
func watchMounts() (*mountTable, error) {
	file, err := os.Open(mountsPath)
	if err != nil {
		return nil, err
	}
	poller, err := file.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	second, err := unix.Open(mountsPath, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	m := &mountTable{file: file, changed: wakeup.NewSignal(), ended: make(chan struct{})}
	go func() {
		defer close(m.ended)
		defer unix.Close(second)
		_ = poller.Read(func(uintptr) bool { // it always returns an error
			ready, err := unix.Poll([]unix.PollFd{{Fd: int32(second), Events: unix.POLLPRI}}, 0)
			if ready > 0 || err != nil {
				m.changed.Send()
			}
			return false
		})
	}()
	return m, nil
}

func (m *mountTable) close() {
	_ = m.file.Close() // it was only read
	<-m.ended
}
