package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"mknet/mknetd/internal/quote"
)

// hidden is a path that an empty file or directory covers.
type hidden struct {
	path    string
	cover   inode
	wasSeen bool // the host has replaced it, which drops a mount
}

// findHidden returns the hidden paths with the other names of their files. The host's mounts must be as they were.
func (f *files) findHidden() (all []*hidden) {
	c := f.command
	paths := append(slices.Clone(c.Strict.Hidden), hardLinks(c)...)
	for _, path := range paths {
		paths = append(paths, f.bindMounts(path)...)
	}
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		all = append(all, &hidden{path: path})
	}
	return all
}

// bindMounts returns the other places at which the host shows a path, or a part of it.
func (f *files) bindMounts(path string) (others []string) {
	for _, own := range f.mounts {
		rest, err := filepath.Rel(own.MountPoint, path)
		if err != nil || !filepath.IsLocal(rest) {
			continue
		}
		inSystem := filepath.Join(own.Root, rest)
		for _, m := range f.mounts {
			if m.MajorMinorVer != own.MajorMinorVer || m == own {
				continue
			}
			other := m.MountPoint
			same := path
			if below, err := filepath.Rel(m.Root, inSystem); err == nil && filepath.IsLocal(below) {
				other = filepath.Join(other, below)
			} else if within(m.Root, inSystem) {
				same += strings.TrimPrefix(m.Root, inSystem)
			}
			if id := versionOf(other).inode; id != (inode{}) && id == versionOf(same).inode {
				others = append(others, other)
			}
		}
	}
	return others
}

// mostLinkChecks bounds the delay of a start, for each hidden directory.
const mostLinkChecks = 2000

// hardLinks searches the writable paths and the home for other names of hidden files. It warns of those that it misses.
func hardLinks(c *Command) (links []string) {
	missing := map[inode]int{}
	names := map[inode]string{}
	for _, top := range outermost(c.Strict.Hidden) {
		visitLinked(top, mostLinkChecks, func(path string, id inode, count int) {
			if names[id] == "" {
				names[id] = path
				missing[id] = count
			}
			missing[id]--
		})
	}
	maps.DeleteFunc(missing, func(_ inode, count int) bool { return count == 0 })
	for _, top := range outermost(append([]string{resolved(c.Env.Get("HOME"))}, c.Strict.Writable...)) {
		if len(missing) == 0 {
			break
		}
		visitLinked(top, math.MaxInt, func(path string, id inode, _ int) {
			if missing[id] > 0 && !withinAny(path, c.Strict.Hidden) {
				links = append(links, path)
				missing[id]--
			}
		})
	}
	var open []string
	for id, count := range missing {
		if count > 0 {
			open = append(open, names[id])
		}
	}
	if len(open) > 0 {
		warn(someOf(slices.Sorted(slices.Values(open)), quote.Word) + ": the command can read this by a hard link elsewhere")
	}
	return links
}

// visitLinked calls visit for each file with several names, among the first entries of a tree.
func visitLinked(top string, most int, visit func(path string, id inode, links int)) {
	_ = filepath.Walk(top, func(path string, info fs.FileInfo, err error) error { // it goes on after errors
		most--
		if most < 0 {
			return filepath.SkipAll
		}
		if err != nil || !info.Mode().IsRegular() {
			return nil
		}
		if s := info.Sys().(*syscall.Stat_t); s.Nlink > 1 {
			visit(path, inode{s.Dev, s.Ino}, int(s.Nlink))
		}
		return nil
	})
}

// hide covers a path. The paths below it that the user has named stay visible.
func (f *files) hide(h *hidden) error {
	c := f.command
	info, err := os.Lstat(h.path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Mode().Type() == fs.ModeSymlink {
		return nil // another cover has it, or the host has removed it
	} else if err != nil {
		return err
	}
	empty, err := newScratch()
	if err != nil {
		return err
	}
	inner := trees{}
	shown := slices.Concat(c.Strict.Named, c.Strict.Shown, c.resolvedSockets())
	shown = slices.DeleteFunc(shown, func(path string) bool {
		return path == h.path ||
			!within(path, h.path) || !exists(path)
	})
	for _, path := range outermost(shown) {
		err = errors.Join(err, inner.clone(path, path))
		if err == nil {
			err = makeMountPoint(empty+strings.TrimPrefix(path, h.path), isDirectory(inner[path]))
		}
	}
	if info.IsDir() {
		err = errors.Join(err, os.Chmod(empty, 0o755))
	} else {
		empty += "/file"
		err = errors.Join(err, os.WriteFile(empty, nil, 0o444))
	}
	if err != nil {
		return err
	}
	h.cover = versionOf(empty).inode
	inner[h.path], err = readOnlyTree(empty, 0)
	if err != nil {
		return err
	}
	return errors.Join(f.guards.pinInside(h.path, c.Strict.Writable), inner.attach(nil))
}

// hideAgain covers the files that the host has replaced.
func (f *files) hideAgain() {
	for _, h := range f.hidden {
		if now := versionOf(h.path).inode; now != h.cover && now != (inode{}) {
			h.wasSeen = true
			_ = f.hide(h) // the next round tries again
		}
	}
}

func (f *files) hiddenWarnings() (warnings []string) {
	for _, h := range f.hidden {
		if h.wasSeen {
			warnings = append(warnings, fmt.Sprintf("%q was replaced outside, so the command could read it for a moment", h.path))
		}
	}
	return warnings
}
