package sandbox

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/fspath"
	"mknet/mknetd/internal/sandbox/plan"
)

// holdPlaceholder makes the placeholder of a row, if it needs one. The user can fill it, but the command cannot.
// A second command takes it for the user's own. So each command locks it, and it stays while another one runs.
func (f *files) holdPlaceholder(r *row) error {
	if r.Placeholder != plan.Missing && r.made == nil {
		if err := f.asUser(r.makePlaceholder); err != nil {
			return err
		}
	}
	if r.Danger == "" || r.lock != nil || !fspath.IsEmpty(r.Path) {
		return nil
	}
	if lock, err := fspath.Open(unix.AT_FDCWD, r.Path, unix.O_RDONLY|unix.O_NONBLOCK); err == nil {
		_ = unix.Flock(descriptor(lock), unix.LOCK_SH|unix.LOCK_NB) // without it, a warning may replace the guard
		r.lock = lock
	}
	return nil
}

func (r *row) makePlaceholder() (err error) {
	for _, path := range slices.Backward(fspath.Upwards(r.Path)) {
		if path == r.Path && r.Placeholder == plan.Regular {
			err = unix.Mknod(path, unix.S_IFREG|0o666, 0)
		} else {
			err = unix.Mkdir(path, 0o777)
		}
		if err == nil {
			r.made = append(r.made, path)
		}
	}
	if errors.Is(err, unix.EEXIST) {
		return nil
	}
	return err
}

// removePlaceholder removes what makePlaceholder has made, as far as it is still empty.
func (f *files) removePlaceholder(r *row) {
	if r.lock == nil || unix.Flock(descriptor(r.lock), unix.LOCK_EX|unix.LOCK_NB) != nil {
		return
	}
	for _, path := range slices.Backward(r.made) {
		unmount(path)
		f.unpin(path)
		if fspath.IsEmpty(f.onHost(path)) {
			_ = f.asUser(func() error { return os.Remove(f.onHost(path)) }) // an empty one does no harm
		}
	}
}
