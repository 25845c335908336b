package enclosure

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// guards keep the command from changing some files, and from leading their paths elsewhere.
//
// The kernel drops a mount if another mount namespace replaces its file, as the user's editor does.
// So a guard returns after a moment, and each change is reported at the end.
type guards struct {
	files  []guard
	pinned map[inode]bool
}

type guard struct {
	path  string
	first version
}

type inode struct{ device, number uint64 }

// version changes with each write. A user cannot set the ctime back.
type version struct {
	inode
	size    int64
	changed unix.Timespec
}

func versionOf(path string) version {
	var s unix.Stat_t
	_ = unix.Stat(path, &s) // a missing file has the zero version
	return version{inode{s.Dev, s.Ino}, s.Size, s.Ctim}
}

func (g *guards) add(path string) error {
	if slices.ContainsFunc(g.files, func(file guard) bool { return file.path == path }) {
		return nil
	}
	g.files = append(g.files, guard{path, versionOf(path)})
	return g.protect(path)
}

func (g *guards) protect(path string) error {
	way, err := WayTo(path)
	if err != nil {
		return err
	}
	for _, step := range way.Steps {
		if step.Path == way.End || onlyRootWrites(filepath.Dir(step.Path)) {
			continue
		}
		if err := g.pin(step); err != nil {
			return err
		}
	}
	if isReadOnly(way.End) {
		return nil
	}
	return makeReadOnly(way.End)
}

// pin makes an entry a mount point, which nobody in this mount namespace can rename or remove.
// A directory gets that mount at a second place: at its own, rename(2) and link(2) could no
// longer cross it.
func (g *guards) pin(step Step) error {
	var s unix.Stat_t
	if err := unix.Lstat(step.Path, &s); err != nil {
		return &os.PathError{Op: "stat", Path: step.Path, Err: err}
	}
	id := inode{s.Dev, s.Ino}
	if g.pinned[id] || isMountPoint(unix.AT_FDCWD, step.Path) {
		return nil
	}
	if step.IsLink {
		return bindAlone(step.Path, step.Path)
	}
	g.pinned[id] = true
	second, err := newScratch()
	if err != nil {
		return err
	}
	if err := bindAlone(step.Path, second); err != nil {
		return err
	}
	return bindAlone(filepath.Dir(second), second)
}

func onlyRootWrites(dir string) bool {
	var s unix.Stat_t
	return unix.Stat(dir, &s) == nil && s.Uid == 0 && s.Mode&(unix.S_IWGRP|unix.S_IWOTH) == 0
}

func isReadOnly(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && s.Flags&unix.ST_RDONLY != 0
}

// restore protects the files that the host has replaced.
func (g *guards) restore() {
	for _, file := range g.files {
		if !isReadOnly(file.path) {
			_ = g.protect(file.path) // the file has changed, so the user gets a warning
		}
	}
}

// changes returns a warning for each changed file.
func (g *guards) changes() (warnings []string) {
	for _, file := range g.files {
		if versionOf(file.path) != file.first {
			warnings = append(warnings, fmt.Sprintf("%q has changed while the command ran. Read it before you use it again", file.path))
		}
	}
	return warnings
}
