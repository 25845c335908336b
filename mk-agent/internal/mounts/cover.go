package mounts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// Cover puts a writable file with text at path, in a read-only directory. path may be missing or a
// dangling link. It returns the mount point that it has added.
func Cover(path string, text []byte) (mountPoint string, err error) {
	stage, err := mountStage()
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, unix.Unmount(stage, unix.MNT_DETACH), os.Remove(stage)) }()
	file := stage + "/file"
	if err := errors.Join(os.WriteFile(file, text, 0o644), os.Chmod(file, 0o644)); err != nil {
		return "", err
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() {
		return path, bind(file, path, nil)
	}
	dir := filepath.Dir(path)
	shadow := stage + "/shadow"
	if err := buildShadow(dir, shadow, filepath.Base(path), file); err != nil {
		return "", err
	}
	return dir, bind(shadow, dir, nil)
}

// buildShadow makes a shadow of dir at shadow, in which name is file.
func buildShadow(dir, shadow, name, file string) error {
	if err := os.Mkdir(shadow, 0o755); err != nil {
		return err
	}
	if err := mount("tmpfs", shadow, "tmpfs", 0, "mode=755"); err != nil {
		return err
	}
	if err := mirror(dir, shadow, bind); err != nil {
		return err
	}
	target := filepath.Join(shadow, name)
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := errors.Join(os.WriteFile(target, nil, 0o644), bind(file, target, nil)); err != nil {
		return err
	}
	// A program must get an error for a new file there, and not lose it at the next boot.
	return mount("tmpfs", shadow, "", unix.MS_REMOUNT|unix.MS_RDONLY, "")
}

// mountStage mounts a tmpfs on a new directory. A cover is built there, so that no program sees
// half of it.
func mountStage() (dir string, err error) {
	for _, parent := range []string{"/run", "/dev", "/tmp"} {
		dir, err = os.MkdirTemp(parent, ".mk-agent")
		if err == nil {
			break
		}
	}
	if err != nil {
		return "", fmt.Errorf("none of /run, /dev and /tmp is writable: %w", err)
	}
	if err := mount("tmpfs", dir, "tmpfs", 0, "mode=700"); err != nil {
		return "", errors.Join(err, os.Remove(dir))
	}
	// Below a shared mount, the removal of the stage would reach the cover too.
	return dir, mount("none", dir, "", unix.MS_PRIVATE, "")
}

// Uncover removes a mount point of Cover. covered has all paths that Cover was given. The mounts
// that other programs have made in a shadow stay: systemd makes one on /etc/machine-id.
func Uncover(mountPoint string, covered []string) error {
	type entry struct {
		path string
		info fs.FileInfo
		tree int // a copy of its mounts
	}
	var entries []entry
	names, _ := os.ReadDir(mountPoint) // a covered file has none
	for _, name := range names {
		path := filepath.Join(mountPoint, name.Name())
		info, err := name.Info()
		if err != nil || info.Mode().Type() == fs.ModeSymlink || slices.Contains(covered, path) {
			continue
		}
		tree, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
		if err != nil {
			return fmt.Errorf("copy the mount on %s: %w", path, err)
		}
		defer unix.Close(tree)
		entries = append(entries, entry{path, info, tree})
	}
	if err := unix.Unmount(mountPoint, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", mountPoint, err)
	}
	var errs []error
	for _, e := range entries {
		if below, err := os.Stat(e.path); err != nil || os.SameFile(below, e.info) {
			continue
		}
		if err := unix.MoveMount(e.tree, "", unix.AT_FDCWD, e.path, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
			errs = append(errs, fmt.Errorf("mount %s again: %w", e.path, err))
		}
	}
	return errors.Join(errs...)
}
