package filewatch

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	maxLinks = 40         // as in path_resolution(7)
	zfsMagic = 0x2fc12fc1 // ZFS_SUPER_MAGIC of OpenZFS
)

// localTypes are the file systems that only this kernel changes. Others, such as NFS and FUSE, change without events.
var localTypes = []uint32{
	unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
	unix.BCACHEFS_SUPER_MAGIC, zfsMagic, unix.TMPFS_MAGIC, unix.RAMFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC,
	unix.SQUASHFS_MAGIC, unix.EROFS_SUPER_MAGIC_V1,
}

// cover watches all that a reading of the path depends on. It returns false if a change could go unnoticed.
func (w *watches) cover(path string) bool {
	if complete, known := w.covered.Load(path); known {
		return complete.(bool)
	}
	complete := unlessMissing(w.addWithEntries(path)) == nil
	w.covered.Store(path, complete)
	return complete
}

// unlessMissing drops the error of a missing file, because its directory reports its arrival.
func unlessMissing(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	return err
}

func (w *watches) addWithEntries(path string) error {
	if !filepath.IsAbs(path) {
		return errors.ErrUnsupported
	}
	target, reported, err := w.resolve("/", path)
	if err != nil {
		return err
	}
	w.listed.Store(reported, true)
	entries, err := os.ReadDir(target)
	for _, entry := range entries {
		if _, _, err := w.resolve(target, entry.Name()); unlessMissing(err) != nil {
			return err
		}
	}
	return err
}

// resolve follows a path from a directory, and returns its target and the target's name in events. It watches each
// directory before it looks up a name there, so no change falls in between. It also watches the target itself,
// because a write through a hard link or a bind mount reaches none of these directories.
func (w *watches) resolve(from, path string) (target, reported string, err error) {
	target = from
	rest := strings.Split(path, "/")
	for links := 0; links <= maxLinks; {
		reported, err = w.add(target)
		if err != nil || len(rest) == 0 {
			return target, reported, err
		}
		w.names.Store(filepath.Join(reported, rest[0]), true)
		next := filepath.Join(target, rest[0])
		rest = rest[1:]
		link, err := os.Readlink(next)
		if errors.Is(err, unix.EINVAL) { // it is no link
			target = next
			continue
		}
		if err != nil {
			return "", "", err
		}
		links++
		rest = append(strings.Split(link, "/"), rest...)
		if filepath.IsAbs(link) {
			target = "/"
		}
	}
	return "", "", unix.ELOOP
}

// add watches one inode, and returns its name in events.
func (w *watches) add(path string) (reported string, _ error) {
	var system unix.Statfs_t
	if err := unix.Statfs(path, &system); err != nil {
		return "", err
	}
	if !slices.Contains(localTypes, uint32(system.Type)) {
		return "", errors.ErrUnsupported
	}
	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return "", err
	}
	first, _ := w.inodes.LoadOrStore([2]uint64{file.Dev, file.Ino}, path)
	reported = first.(string)
	w.names.Store(reported, true)
	return reported, w.inotify.Add(reported)
}
