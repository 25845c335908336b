package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/copyback"
	"mknet/internal/sandbox/fspath"
)

// copyToHost keeps the files that the command has made in a mirror, such as /run/user/UID.
func (m *mirror) copyToHost(user *syscall.Credential) error {
	var errs []error
	for _, e := range m.entries {
		if e.inner != nil {
			errs = append(errs, e.inner.copyToHost(user))
		}
	}
	own := descriptor(m.own)
	if onlyRootWrites(pathAt(own, ".")) {
		return errors.Join(errs...)
	}
	entries, err := os.ReadDir(pathAt(own, "."))
	errs = append(errs, err)
	var made []string
	for _, e := range entries {
		var s unix.Stat_t
		if isMountPoint(own, e.Name()) || unix.Lstat(pathAt(own, e.Name()), &s) != nil || s.Uid != user.Uid {
			continue
		}
		hasData := removeSockets(pathAt(own, e.Name()))
		if hasData || e.Type() != fs.ModeSocket && !m.view.hides(filepath.Join(m.path, e.Name())) {
			made = append(made, e.Name())
		}
	}
	if len(made) == 0 {
		return errors.Join(errs...)
	}
	staged, err := stage(user, m.path, made, m.host)
	if err != nil {
		rest := filepath.Join(m.path, filepath.Base(staged))
		return errors.Join(append(errs, fmt.Errorf("only some new files of the command have reached %s: %w", rest, err))...)
	}
	return errors.Join(append(errs, asUser(user, func() error { return m.merge(staged, made) }))...)
}

// merge moves staged entries to their places. Those that cannot move stay in staged.
func (m *mirror) merge(staged string, names []string) (all error) {
	for _, name := range names {
		path := filepath.Join(m.path, name)
		from := filepath.Join(staged, name)
		to := pathAt(descriptor(m.host), name)
		id, err := m.identify(name)
		switch {
		case m.view.hides(path):
			err = errors.New("that place belongs to a hidden service")
		case err == nil && id.kind == unix.S_IFLNK && id == m.entries[name].id: // the command has replaced this link
			err = os.Rename(from, to)
		default:
			err = copyback.Merge(from, to)
		}
		if err != nil {
			rest := filepath.Join(m.path, filepath.Base(staged))
			all = errors.Join(all, fmt.Errorf("cannot keep the command's %q: %w. It stays in %s", path, err, rest))
		}
	}
	if all == nil {
		fspath.RemoveAll(staged)
	}
	return all
}

// removeSockets cleans a file or directory, because a dead socket must not replace a living one of
// the host. It reports whether it has seen a file that is not empty.
func removeSockets(top string) (hasData bool) {
	_ = filepath.Walk(top, func(path string, info fs.FileInfo, err error) error { // cp reports the same errors
		switch {
		case err != nil:
			return err
		case info.Mode().Type() == fs.ModeSocket:
			return os.Remove(path)
		case info.Mode().IsRegular() && info.Size() > 0:
			hasData = true
		}
		return nil
	})
	return hasData
}
