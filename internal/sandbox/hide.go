package sandbox

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// isSecret reports whether a hidden path has something to hide now.
func isSecret(r plan.Row) bool {
	s, err := statOf(r.Path)
	if err != nil || r.IsLink && s.Mode&unix.S_IFMT == unix.S_IFLNK {
		return false
	}
	return !r.OnlyFile || s.Mode&unix.S_IFMT != unix.S_IFDIR
}

// hide mounts a stand-in on a path, unless it has one.
func hide(r *row) error {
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
	cover, err := newCover(r, s.Mode&unix.S_IFMT == unix.S_IFDIR)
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
	r.cover = fspath.VersionOf(cover).Inode
	r.coverPath = cover
	return mounts.attach()
}

// newCover makes a file or an empty directory. Nobody can enter a sealed one, because git takes a file for deleted only
// after ENOENT.
func newCover(r *row, isDir bool) (string, error) {
	dir, err := newScratch()
	switch {
	case err != nil:
		return "", err
	case isDir && r.By == plan.Seal:
		return dir, os.Chmod(dir, 0o444)
	case isDir:
		return dir, os.Chmod(dir, 0o755)
	}
	mode := os.FileMode(0o444)
	if r.StandIn.IsProgram {
		mode = 0o555
	}
	text := r.indexed
	if text == "" && r.StandIn.Size <= mostStandInBytes {
		text = strings.Repeat("\n", int(r.StandIn.Size))
	}
	file := dir + "/file"
	return file, errors.Join(os.WriteFile(file, []byte(text), 0), os.Truncate(file, r.StandIn.Size), os.Chmod(file, mode))
}

// mostStandInBytes bounds the memory of a cover. A larger one has only a hole.
const mostStandInBytes = 1 << 20

// fillStandIns gives the covers of tracked files the text of git's index, so that git libraries without filters also
// find them unchanged. All covers must be mounted.
func (f *files) fillStandIns() (err error) {
	var filling sync.WaitGroup
	filling.Go(func() { // git must not start from the command's thread, whose connector does not answer yet
		for _, r := range f.guards {
			if !r.StandIn.IsIndexed || r.StandIn.Size > mostStandInBytes || r.coverPath == "" {
				continue
			}
			if text := f.git.IndexedText(r.Path); int64(len(text)) == r.StandIn.Size {
				r.indexed = text
				err = errors.Join(err, os.WriteFile(r.coverPath, []byte(text), 0))
			}
		}
	})
	filling.Wait()
	return err
}
