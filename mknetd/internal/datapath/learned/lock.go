package learned

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Lock orders the writers of a node: during an upgrade the old one finishes its queries
// beside the new one. Each must have opened the same file by itself.
type Lock struct{ *os.File }

// Bytes of the file.
const (
	writing = iota // exclusive, while a writer changes the maps
	present        // shared, while a writer exists
)

func (l Lock) set(at int64, kind int16) error {
	for {
		err := unix.FcntlFlock(l.Fd(), unix.F_OFD_SETLKW, &unix.Flock_t{Type: kind, Start: at, Len: 1})
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (l Lock) while(f func() error) error {
	if err := l.set(writing, unix.F_WRLCK); err != nil {
		return err
	}
	return errors.Join(f(), l.set(writing, unix.F_UNLCK))
}

// Others returns true if a writer exists that does not use this open file.
func (l Lock) Others() bool {
	probe := unix.Flock_t{Type: unix.F_WRLCK, Start: present, Len: 1}
	return unix.FcntlFlock(l.Fd(), unix.F_OFD_GETLK, &probe) != nil || probe.Type != unix.F_UNLCK
}
