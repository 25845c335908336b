package sandbox

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A tree is a mount that is not attached yet, see open_tree(2). The functions here take resolved
// paths, and follow no symbolic link, because users can change these paths while root works on them.

// cloneTree copies the mount of a file or directory. With AT_RECURSIVE it takes the mounts below along.
func cloneTree(path string, flags uint) (*os.File, error) {
	handle, err := openPath(path)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	flags |= unix.OPEN_TREE_CLONE | unix.OPEN_TREE_CLOEXEC | unix.AT_EMPTY_PATH
	tree, err := unix.OpenTree(descriptor(handle), "", flags)
	if err != nil {
		return nil, &os.PathError{Op: "bind", Path: path, Err: err}
	}
	return os.NewFile(uintptr(tree), path), nil
}

// newTree makes a file system. An option without a value is a flag.
func newTree(kind string, options map[string]string) (*os.File, error) {
	system, err := unix.Fsopen(kind, unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(system)
	for key, value := range options {
		if value == "" {
			err = unix.FsconfigSetFlag(system, key)
		} else {
			err = unix.FsconfigSetString(system, key, value)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := unix.FsconfigCreate(system); err != nil {
		return nil, err
	}
	root, err := unix.Fsmount(system, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(root), kind), nil
}

// attach mounts a tree. It takes ownership of tree, also on error.
func attach(tree *os.File, path string) error {
	defer tree.Close()
	handle, err := openPath(path)
	if err != nil {
		return err
	}
	defer handle.Close()
	const byDescriptors = unix.MOVE_MOUNT_F_EMPTY_PATH | unix.MOVE_MOUNT_T_EMPTY_PATH
	if err := unix.MoveMount(descriptor(tree), "", descriptor(handle), "", byDescriptors); err != nil {
		return &os.PathError{
			Op:   "mount",
			Path: path,
			Err:  err,
		}
	}
	return nil
}

// bindAlone mounts from at to, without the mounts below it.
func bindAlone(from, to string) error {
	tree, err := cloneTree(from, 0)
	if err != nil {
		return err
	}
	return attach(tree, to)
}

// readOnlyTree is like cloneTree, but the copy is read-only.
func readOnlyTree(path string, flags uint) (*os.File, error) {
	tree, err := cloneTree(path, flags)
	if err != nil {
		return nil, err
	}
	readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
	if err := unix.MountSetattr(descriptor(tree), "", unix.AT_EMPTY_PATH|flags, readOnly); err != nil {
		tree.Close()
		return nil, &os.PathError{
			Op:   "make read-only",
			Path: path,
			Err:  err,
		}
	}
	return tree, nil
}

// makeReadOnly covers a file or directory with itself.
func makeReadOnly(path string) error {
	tree, err := readOnlyTree(path, unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	return attach(tree, path)
}

// isMountPoint is false after an error.
func isMountPoint(dir int, path string) bool {
	var s unix.Statx_t
	err := unix.Statx(dir, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_DONT_SYNC, 0, &s)
	return err == nil && s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// scratchDir is in the sandbox's own /run, and only root can enter it.
const scratchDir = "/run/.mknetd-run"

// newScratch makes a directory that the command cannot reach.
func newScratch() (string, error) {
	parent := filepath.Join(resolved(filepath.Dir(scratchDir)), filepath.Base(scratchDir))
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, "")
}
