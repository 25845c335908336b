package sandbox

import (
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

// protect mounts a file or directory read-only over itself, if it exists.
func protect(path string) error {
	path = fspath.Resolved(path)
	var s unix.Statfs_t
	err := unix.Statfs(path, &s)
	if errors.Is(err, unix.ENOENT) || err == nil && s.Flags&unix.ST_RDONLY != 0 {
		return nil
	}
	tree, err := readOnlyTree(path, unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	return attach(tree, path)
}

// pinWay keeps a path from leading elsewhere. In strict mode only the steps in and above a writable path matter.
func (f *files) pinWay(path string) error {
	writable := f.facts.Writable
	resolution, _ := fspath.Resolve(path) // the steps before an error count
	for _, step := range resolution.Steps {
		matters := !f.facts.Strict || fspath.WithinAny(step.Path, writable) || fspath.HoldsAny(step.Path, writable)
		if !matters || step.Path == resolution.End || onlyRootWrites(filepath.Dir(step.Path)) {
			continue
		}
		if err := f.pin(step.Path); err != nil {
			return fmt.Errorf("keep %q in its place: %w", step.Path, err)
		}
	}
	return nil
}

// pin makes an entry a mount point, which nobody in this mount namespace can rename or remove.
// A directory gets that mount at a second place: at its own, rename(2) and link(2) could no
// longer cross it.
func (f *files) pin(path string) error {
	s, err := statOf(path)
	if err != nil || f.pinned[inodeIn(s)] != "" || s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return err
	}
	if s.Mode&unix.S_IFMT != unix.S_IFDIR {
		return bindAlone(path, path)
	}
	second, err := newScratch()
	if err != nil {
		return err
	}
	if err := bindAlone(path, second); err != nil {
		return err
	}
	f.pinned[fspath.VersionOf(second).Inode] = second // the user may have replaced the directory of s
	return bindAlone(filepath.Dir(second), second)    // any mount on top makes the directory a mount point
}

func (f *files) unpin(dir string) {
	if second := f.pinned[fspath.VersionOf(dir).Inode]; second != "" {
		unmount(second)
	}
}

func onlyRootWrites(dir string) bool {
	var s unix.Stat_t
	return unix.Stat(dir, &s) == nil && s.Uid == 0 && s.Mode&(unix.S_IWGRP|unix.S_IWOTH) == 0
}
