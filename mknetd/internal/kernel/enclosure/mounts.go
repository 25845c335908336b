package enclosure

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// hostResolvers have sockets by which a program resolves names on the host, outside its policy.
var hostResolvers = []string{"/run/nscd", "/run/systemd/resolve", "/run/avahi-daemon"}

// mountOwn gives the enclosure its own /proc and files. The host sees none of these mounts.
func mountOwn(files map[string]string) error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("keep mounts from the host: %w", err)
	}
	// The texts lie on a file system that /proc then covers.
	if err := mountEmpty("/proc"); err != nil {
		return err
	}
	for path, text := range files {
		if err := replace(path, text); err != nil {
			return fmt.Errorf("give the command its own %s: %w", path, err)
		}
	}
	for _, dir := range hostResolvers {
		if err := mountEmpty(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	return nil
}

func mountEmpty(dir string) error {
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=755"); err != nil {
		return fmt.Errorf("cover %s: %w", dir, err)
	}
	return nil
}

// replace mounts a text over the path. It covers a symbolic link itself, because the host's
// resolver replaces the link's target, and the kernel would then take the mount away.
func replace(path, text string) error {
	source := filepath.Join("/proc", filepath.Base(path))
	if err := os.WriteFile(source, []byte(text), 0o644); err != nil {
		return err
	}
	if err := os.Chmod(source, 0o644); err != nil { // whatever the umask is
		return err
	}
	fd, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.MoveMount(fd, "", unix.AT_FDCWD, path, unix.MOVE_MOUNT_F_EMPTY_PATH)
}
