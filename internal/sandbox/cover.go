package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

// hide mounts a cover on a path, unless it has one.
func (f *files) hide(r *row) error {
	s, err := statOf(r.Path)
	isMissing := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
	if err != nil && !isMissing && !r.IsStore { // no store is made in a place that refuses root
		return err
	}
	if !isSecret(r.Row) || inodeIn(s) == r.cover {
		return nil
	}
	if r.isApplied && !r.IsStore {
		r.warning = fmt.Sprintf("%q was written outside, so the command could read it for a moment", r.Path)
	}
	cover, err := f.newCover(r, s.Mode&unix.S_IFMT == unix.S_IFDIR)
	if err != nil {
		return err
	}
	mounts := trees{}
	for _, path := range r.Shown {
		tree, err := cloneTree(path, unix.AT_RECURSIVE)
		if err != nil {
			continue // the host has removed it
		}
		mounts[path] = tree
		if err := makeMountPoint(cover+strings.TrimPrefix(path, r.Path), isDirectory(tree)); err != nil {
			return err
		}
	}
	if r.IsData {
		if err := f.addStubs(r.Path, cover, slices.Collect(maps.Keys(mounts))); err != nil {
			return err
		}
	}
	mounts[r.Path], err = readOnlyTree(cover, 0)
	if err != nil {
		return err
	}
	r.cover = fspath.VersionOf(cover).Inode
	return mounts.attach()
}

// newCover returns a file or a directory that fails with EACCES, because a program would copy or sync an empty one.
// Only a directory with shown paths is open, and the place of the stores.
func (f *files) newCover(r *row, isDir bool) (string, error) {
	isOpen := isDir && (len(r.Shown) > 0 || r.IsStore)
	if isOpen || !isDir && r.Text != "" {
		dir, err := newScratch()
		switch {
		case err != nil:
			return "", err
		case isOpen:
			return dir, os.Chmod(dir, 0o755)
		}
		return dir + "/file", os.WriteFile(dir+"/file", []byte(r.Text), 0o444)
	}
	if f.closed == "" {
		dir, err := newScratch()
		if err != nil {
			return "", err
		}
		if err := errors.Join(os.Chmod(dir, 0), makeClosedFile(dir+"/file")); err != nil {
			return "", err
		}
		f.closed = dir
	}
	if isDir {
		return f.closed, nil
	}
	return f.closed + "/file", nil
}

// makeClosedFile makes a file that has a size, because some programs do not open an empty one.
func makeClosedFile(path string) error {
	return errors.Join(unix.Mknod(path, unix.S_IFREG, 0), os.Truncate(path, 1))
}

// addStubs fills the directories of a cover that lead to shown paths. Each other entry of the host gets a closed stub,
// because a program would go on without a missing file. A directory that is closed to the user stays so.
func (f *files) addStubs(dir, cover string, shown []string) error {
	if slices.Contains(shown, dir) || !fspath.HoldsAny(dir, shown) {
		return nil
	}
	handle, err := openPath(dir)
	if err != nil {
		return err
	}
	defer handle.Close()
	var entries []fs.DirEntry
	closed := f.asUser(func() error {
		entries = fspath.Entries(fspath.Of(handle) + "/.")
		_, err := os.Lstat(fspath.Of(handle) + "/.")
		return err
	})
	if closed != nil {
		err = os.Chmod(cover, 0o700)
	}
	for _, way := range fspath.Subdirectories(cover) {
		err = errors.Join(err, f.addStubs(filepath.Join(dir, filepath.Base(way)), way, shown))
	}
	for _, e := range entries {
		stub := filepath.Join(cover, e.Name())
		target, _ := os.Readlink(filepath.Join(dir, e.Name())) // only a symbolic link has one
		switch {
		case fspath.Exists(stub):
		case target != "":
			err = errors.Join(err, os.Symlink(target, stub))
		case e.IsDir():
			err = errors.Join(err, os.Mkdir(stub, 0))
		default:
			err = errors.Join(err, makeClosedFile(stub))
		}
	}
	return err
}
