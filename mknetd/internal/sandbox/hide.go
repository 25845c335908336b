package sandbox

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/fspath"
	"mknet/mknetd/internal/sandbox/plan"
)

// isSecret reports whether a hidden path has something to hide now.
func isSecret(r plan.Row) bool {
	info, err := os.Lstat(r.Path)
	if err != nil || r.IsLink && info.Mode().Type() == os.ModeSymlink {
		return false
	}
	return !r.OnlyFile || !info.IsDir()
}

// hide mounts an empty file or directory on a path, unless it has one.
func hide(r *row) error {
	s, err := statOf(r.Path)
	if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENOTDIR) {
		return err
	}
	if !isSecret(r.Row) || inodeIn(s) == r.cover {
		return nil
	}
	if r.isApplied {
		r.warning = fmt.Sprintf("%q was written outside, so the command could read it for a moment", r.Path)
	}
	cover, err := newCover(s.Mode&unix.S_IFMT == unix.S_IFDIR, r.By == plan.Seal)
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
	mounts[r.Path], err = readOnlyTree(cover, 0)
	if err != nil {
		return err
	}
	clearAttribute(mounts[r.Path], unix.MOUNT_ATTR_NODEV)
	r.cover = fspath.VersionOf(cover).Inode
	return mounts.attach()
}

// newCover makes an empty file or directory. git cannot record a sealed one: it refuses a device, and it takes a file
// for deleted only after ENOENT.
func newCover(isDir, isSealed bool) (string, error) {
	dir, err := newScratch()
	file := dir + "/file"
	switch {
	case err != nil:
		return "", err
	case isDir && isSealed:
		return dir, os.Chmod(dir, 0o444)
	case isDir:
		return dir, os.Chmod(dir, 0o755)
	case !isSealed:
		return file, errors.Join(os.WriteFile(file, nil, 0), os.Chmod(file, 0o444))
	}
	const null = 3
	if err := unix.Mknod(file, unix.S_IFCHR, int(unix.Mkdev(memoryDevices, null))); err != nil {
		return file, os.WriteFile(file, nil, 0) // a container may forbid devices, and git refuses an unreadable file too
	}
	return file, os.Chmod(file, 0o444)
}
