package fspath

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// RemoveAll deletes as much of a tree as it can, also read-only directories such as those of Go's modules.
func RemoveAll(top string) {
	if os.RemoveAll(top) == nil {
		return
	}
	_ = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error { // it goes on after errors
		if err == nil && entry.IsDir() {
			_ = os.Chmod(path, 0o700) // it may be root's
		}
		return nil
	})
	_ = os.RemoveAll(top) // a rest only takes space
}

// MoveAside renames a dangerous file at a resolved path. It returns a warning that says what the file could do.
func MoveAside(path, danger string) string {
	name := filepath.Base(path)
	aside := name + ".refused-" + rand.Text()[:8]
	dir, err := Open(unix.AT_FDCWD, filepath.Dir(path), unix.O_PATH)
	if err == nil {
		err = unix.Renameat(int(dir.Fd()), name, int(dir.Fd()), aside)
		dir.Close()
	}
	if err != nil {
		return fmt.Sprintf("%q is new, and %s. Remove it, because run cannot (%v)", path, danger, err)
	}
	return fmt.Sprintf("%q is new, and %s. It is now %q; if it is yours, rename it back", path, danger, aside)
}
