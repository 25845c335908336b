package sandbox

import (
	"fmt"
	"maps"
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
	files  map[string]version // as at the start
	absent map[string]*absence
	pinned map[inode]bool
}

func newGuards() guards {
	return guards{
		files:  map[string]version{},
		absent: map[string]*absence{},
		pinned: map[inode]bool{},
	}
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
	g.files[path] = versionOf(path)
	return g.protect(path)
}

// addInside guards a path as far as it lies in some directories. It need not exist.
func (g *guards) addInside(path string, dirs []string, ifNew danger) error {
	resolution, err := Resolve(path)
	switch {
	case err != nil || !withinAny(resolution.End, dirs):
	case exists(resolution.End):
		return g.add(path)
	default:
		g.absent[resolution.End] = &absence{path: resolution.End, danger: ifNew}
	}
	return g.pinInside(path, dirs)
}

// pinInside keeps a path from leading elsewhere, as far as it lies in some directories.
func (g *guards) pinInside(path string, dirs []string) error {
	resolution, _ := Resolve(path) // the steps before an error count
	resolution.Steps = slices.DeleteFunc(resolution.Steps, func(s Step) bool { return !withinAny(s.Path, dirs) })
	return g.pinSteps(resolution)
}

func (g *guards) protect(path string) error {
	resolution, err := Resolve(path)
	if err != nil {
		return err
	}
	if err := g.pinSteps(resolution); err != nil || isReadOnly(resolution.End) {
		return err
	}
	return makeReadOnly(resolution.End)
}

func (g *guards) pinSteps(resolution Resolution) error {
	for _, step := range resolution.Steps {
		if step.Path == resolution.End || onlyRootWrites(filepath.Dir(step.Path)) {
			continue
		}
		if err := g.pin(step); err != nil {
			return err
		}
	}
	return nil
}

// pin makes an entry a mount point, which nobody in this mount namespace can rename or remove.
// A directory gets that mount at a second place: at its own, rename(2) and link(2) could no
// longer cross it.
func (g *guards) pin(step Step) error {
	var s unix.Stat_t
	if err := unix.Lstat(step.Path, &s); err != nil {
		return &os.PathError{
			Op:   "stat",
			Path: step.Path,
			Err:  err,
		}
	}
	id := inode{s.Dev, s.Ino}
	if g.pinned[id] || isMountPoint(unix.AT_FDCWD, step.Path) {
		return nil
	}
	if s.Mode&unix.S_IFMT != unix.S_IFDIR {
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
	return bindAlone(filepath.Dir(second), second) // any mount on top makes the directory a mount point
}

func onlyRootWrites(dir string) bool {
	var s unix.Stat_t
	return unix.Stat(dir, &s) == nil && s.Uid == 0 && s.Mode&(unix.S_IWGRP|unix.S_IWOTH) == 0
}

func isReadOnly(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && s.Flags&unix.ST_RDONLY != 0
}

// restore protects the files that the host has replaced, and moves new ones away.
func (g *guards) restore() {
	for path := range g.files {
		if !isReadOnly(path) {
			_ = g.protect(path) // the file has changed, so the user gets a warning
		}
	}
	for _, a := range g.absent {
		a.moveAside()
	}
}

// changes returns a warning for each changed file.
func (g *guards) changes() (warnings []string) {
	for _, path := range slices.Sorted(maps.Keys(g.files)) {
		if versionOf(path) != g.files[path] {
			warnings = append(warnings, hasChanged(path))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(g.absent)) {
		a := g.absent[path]
		a.moveAside()
		if a.warning != "" {
			warnings = append(warnings, a.warning)
		}
	}
	return warnings
}

func hasChanged(path string) string {
	return fmt.Sprintf("%q has changed while the command ran. Read it before you use it again", path)
}
