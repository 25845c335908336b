package layers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

// The places of the stores. If a home cannot hold a store, its user gets a directory in one of the last two.
const (
	inHome   = ".local/state/mknet"
	onDisk   = "/var/tmp/mknet"
	InMemory = "/run/mknet-layers"
)

const zfsMagic = 0x2fc12fc1

// upperSystems can hold the upper directory of an overlay. NFS, FUSE and a container's own overlay cannot.
var upperSystems = []int64{
	unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
	unix.BCACHEFS_SUPER_MAGIC, unix.TMPFS_MAGIC, zfsMagic,
}

// Roots returns the existing directories that can have stores of a user.
func Roots(home string, user uint32) (roots []string) {
	id := fmt.Sprint("/", user)
	for _, path := range []string{filepath.Join(home, inHome), onDisk + id, InMemory + id} {
		if root := fspath.Resolved(path); filepath.IsAbs(path) && isDirectoryOf(user, root) {
			roots = append(roots, root)
		}
	}
	return roots
}

// Places returns the directories that have stores, or can get one while a command runs. No command may read these.
func Places(home string, user uint32) []string {
	places := []string{fspath.ResolvedDir(onDisk), fspath.ResolvedDir(InMemory)}
	root := fspath.Resolved(filepath.Join(home, inHome))
	nearest := fspath.Nearest(root)
	if filepath.IsAbs(home) && isDirectoryOf(user, nearest) && (nearest == root || holdsLayers(nearest)) {
		places = append(places, root)
	}
	return places
}

// ChooseRoot returns the directory for the store of a command with some writable paths. Call it as root in the host's
// mount namespace, because the store must outlast the command's.
func ChooseRoot(home string, user syscall.Credential, writable []string) (string, error) {
	root := fspath.Resolved(filepath.Join(home, inHome))
	nearest := fspath.Nearest(root)
	isHome := filepath.IsAbs(home) && fspath.Exists(home) && isDirectoryOf(user.Uid, nearest)
	hasFullHome := isHome && isFull(nearest) // a command may clean it up, but must not fill the next disk
	diskErr := ensureShared(onDisk)          // in each case, so that the command never sees that place uncovered
	if isHome && !hasFullHome && holdsLayers(nearest) && !fspath.WithinAny(root, writable) {
		return root, nil
	}
	shared := onDisk
	disk := fspath.Nearest(onDisk)
	if hasFullHome || !holdsLayers(disk) || isFull(disk) || diskErr != nil {
		shared = InMemory
		if err := ensureMemory(); err != nil {
			return "", err
		}
	}
	root = fmt.Sprint(fspath.Resolved(shared), "/", user.Uid)
	return root, errors.Join(os.MkdirAll(root, 0o700), os.Lchown(root, int(user.Uid), int(user.Gid)))
}

// isDirectoryOf reports whether a user owns a directory, and may write to it.
func isDirectoryOf(user uint32, path string) bool {
	var s unix.Stat_t
	return unix.Lstat(path, &s) == nil && s.Uid == user && s.Mode&(unix.S_IFMT|unix.S_IRWXU) == unix.S_IFDIR|unix.S_IRWXU
}

func holdsLayers(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && slices.Contains(upperSystems, s.Type) && s.Flags&unix.ST_RDONLY == 0
}

// isFull reports whether a disk lacks room for the directories of a store. Some file systems count no inodes.
func isFull(dir string) bool {
	const needed = 64
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && (s.Blocks > 0 && s.Bavail < needed || s.Files > 0 && s.Ffree < needed)
}

// ensureShared makes a directory of root that all users can pass. In /var/tmp, another user can take its name first.
func ensureShared(dir string) error {
	err := os.Mkdir(dir, 0o711)
	if !isDirectoryOf(0, dir) {
		return errors.Join(err, fmt.Errorf("%s is not a directory of root", dir))
	}
	return os.Chmod(dir, 0o711)
}

// ensureMemory mounts a tmpfs, once for all commands. /run itself is small, and has mknetd's sockets.
func ensureMemory() error {
	if err := ensureShared(InMemory); err != nil {
		return err
	}
	dir, err := lock(InMemory, unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer dir.Close()
	if fspath.VersionOf(InMemory).Device != fspath.VersionOf(filepath.Dir(InMemory)).Device {
		return nil
	}
	return os.NewSyscallError("mount", unix.Mount("tmpfs", InMemory, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=711"))
}
