// Package mounts gives a bare root the file systems that programs expect. It leaves a mounted
// /proc, /sys or /dev in place, and hides no file outside of these unless the caller names it.
package mounts

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/unixfd"
)

// Role says how much of the system belongs to the caller.
type Role int

// The roles, with the least rights first.
const (
	Ordinary      Role = iota // any process but PID 1
	NamespaceInit             // PID 1 of a PID namespace
	MachineInit               // PID 1 of the kernel
)

// Kernel mounts /proc, /sys and /dev if they are missing. It goes on after an error, and
// returns all.
func Kernel(role Role) error {
	return errors.Join(
		mountPoints(role, "/proc", "/sys", "/dev", "/etc"),
		mountKernelFiles(role, "proc", "/proc"),
		mountKernelFiles(role, "sysfs", "/sys"),
		devices(role),
	)
}

// mountKernelFiles lets PID 1 hide placeholders, such as the .keep of some images.
func mountKernelFiles(role Role, fsType, dir string) error {
	if isMountPoint(dir) || (role == Ordinary && !isEmpty(dir)) {
		return nil
	}
	return mount(fsType, dir, fsType, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
}

// Cgroup mounts cgroup2 at its usual place, if the kernel has cgroups.
func Cgroup() error {
	const dir = "/sys/fs/cgroup"
	if !exists(dir) || isMountPoint(dir) {
		return nil
	}
	return mount("cgroup2", dir, "cgroup2", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "nsdelegate")
}

// Scratch makes /run and /tmp writable. If they are, it leaves their files alone: images have
// directories there that their programs need.
func Scratch(role Role) error {
	err := mountPoints(role, "/run", "/tmp")
	if role != Ordinary && !isMountPoint("/run") {
		err = errors.Join(err, mountIfEmpty("tmpfs", "/run", unix.MS_NOSUID|unix.MS_NODEV, "mode=755"))
	}
	return errors.Join(err, makeWritable(role, "/run", "mode=755"), makeWritable(role, "/tmp", "mode=1777"))
}

// mountPoints makes the directories that are missing, also on a read-only root.
func mountPoints(role Role, dirs ...string) error {
	for _, dir := range dirs {
		err := os.Mkdir(dir, 0o755)
		if errors.Is(err, unix.EROFS) && role != Ordinary {
			if err := shadowRoot(); err != nil {
				return fmt.Errorf("the read-only root has no %s: %w", dir, err)
			}
			err = os.Mkdir(dir, 0o755)
		}
		if err == nil && dir == "/tmp" {
			err = os.Chmod(dir, 0o777|fs.ModeSticky)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// makeWritable mounts a tmpfs on a read-only directory, with a copy of its tree.
func makeWritable(role Role, dir, options string) error {
	if !ReadOnly(dir) {
		return nil
	}
	if role == Ordinary {
		return mountIfEmpty("tmpfs", dir, unix.MS_NOSUID|unix.MS_NODEV, options)
	}
	below, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer below.Close()
	if err := mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return err
	}
	return mirrorTree(descriptorPath(below), dir)
}

func mountIfEmpty(fsType, dir string, flags uintptr, options string) error {
	if !isEmpty(dir) {
		return nil
	}
	return mount(fsType, dir, fsType, flags, options)
}

func mount(source, target, fsType string, flags uintptr, options string) error {
	if err := unix.Mount(source, target, fsType, flags, options); err != nil {
		return fmt.Errorf("mount %s on %s: %w", source, target, err)
	}
	return nil
}

func isEmpty(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

// isMountPoint reports whether dir has another file system than its parent.
func isMountPoint(dir string) bool {
	var own, parent unix.Stat_t
	return unix.Stat(dir, &own) == nil && unix.Stat(filepath.Dir(dir), &parent) == nil && own.Dev != parent.Dev
}

// ReadOnly reports whether path is on a read-only mount.
func ReadOnly(path string) bool { return errors.Is(unix.Access(path, unix.W_OK), unix.EROFS) }

// InMemory reports whether path is on a tmpfs or a ramfs, as an initramfs is.
func InMemory(path string) bool {
	var st unix.Statfs_t
	magics := []uint32{unix.TMPFS_MAGIC, unix.RAMFS_MAGIC}
	return unix.Statfs(path, &st) == nil && slices.Contains(magics, uint32(st.Type))
}

// OpenInPrivateProc opens a file of a proc file system that is mounted nowhere. So it needs no
// /proc, and the open file does not keep an init script from unmounting /proc.
func OpenInPrivateProc(name string, flags int) (*os.File, error) {
	proc, err := unixfd.NewMount("proc", nil, 0)
	if err != nil {
		return nil, fmt.Errorf("mount proc: %w", errors.Unwrap(err))
	}
	defer proc.Close()
	fd, err := unix.Openat(int(proc.Fd()), name, flags|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /proc/%s: %w", name, err)
	}
	return os.NewFile(uintptr(fd), "/proc/"+name), nil
}
