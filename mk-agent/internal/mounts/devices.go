package mounts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// node is a character device. The numbers are in Documentation/admin-guide/devices.txt.
type node struct {
	path         string
	major, minor uint32
	mode         fs.FileMode
}

var (
	tunNode     = node{"/dev/net/tun", 10, 200, 0o666}
	consoleNode = node{"/dev/console", 5, 1, 0o600}
	commonNodes = []node{
		{"/dev/null", 1, 3, 0o666},
		{"/dev/zero", 1, 5, 0o666},
		{"/dev/full", 1, 7, 0o666},
		{"/dev/random", 1, 8, 0o666},
		{"/dev/urandom", 1, 9, 0o666},
		{"/dev/tty", 5, 0, 0o666},
		{"/dev/ptmx", 5, 2, 0o666},
		tunNode,
	}
	// devtmpfs lacks these links; udev makes them.
	links = map[string]string{
		"/dev/fd":     "/proc/self/fd",
		"/dev/stdin":  "/proc/self/fd/0",
		"/dev/stdout": "/proc/self/fd/1",
		"/dev/stderr": "/proc/self/fd/2",
	}
)

// devices mounts /dev if it is missing, and completes it.
func devices(role Role) error {
	if role == Ordinary && exists("/dev/null") && exists("/dev/fd") {
		return nil
	}
	if err := mountDev(role); err != nil {
		return err
	}
	var errs []error
	for _, n := range commonNodes {
		errs = append(errs, n.ensure())
	}
	if role == MachineInit {
		errs = append(errs, consoleNode.ensure())
	}
	for path, target := range links {
		if !exists(path) {
			errs = append(errs, os.Symlink(target, path))
		}
	}
	return errors.Join(
		errors.Join(errs...),
		mountBelowDev("devpts", "/dev/pts", unix.MS_NOSUID|unix.MS_NOEXEC, "gid=5,mode=620,ptmxmode=666"),
		mountBelowDev("tmpfs", "/dev/shm", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"),
	)
}

// mountDev takes devtmpfs only for the machine's init: a kernel has one devtmpfs, so a container
// would get the devices of its host, and change its /dev.
func mountDev(role Role) error {
	if isMountPoint("/dev") {
		return nil
	}
	if role == MachineInit && unix.Mount("devtmpfs", "/dev", "devtmpfs", unix.MS_NOSUID, "mode=755") == nil {
		return nil
	}
	if exists("/dev/null") && (role == Ordinary || !ReadOnly("/dev")) {
		return nil // a static /dev
	}
	return mount("tmpfs", "/dev", "tmpfs", unix.MS_NOSUID, "mode=755")
}

func mountBelowDev(fsType, dir string, flags uintptr, options string) error {
	if isMountPoint(dir) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return mountIfEmpty(fsType, dir, flags, options)
}

// TunNode makes /dev/net/tun if it is missing. If /dev is read-only and empty, it mounts a tmpfs.
func TunNode() error {
	if ReadOnly("/dev") && isEmpty("/dev") {
		return devices(Ordinary)
	}
	return tunNode.ensure()
}

func (n node) ensure() error {
	if exists(n.path) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(n.path), 0o755); err != nil {
		return err
	}
	if err := unix.Mknod(n.path, unix.S_IFCHR, int(unix.Mkdev(n.major, n.minor))); err != nil {
		return fmt.Errorf("make %s: %w", n.path, err)
	}
	return os.Chmod(n.path, n.mode)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// ModuleNodes does the part of udev that modules need. It makes the devices that load their module when they are
// opened, such as /dev/loop-control, and opens /dev/fuse to all users.
func ModuleNodes() error {
	var system unix.Utsname
	_ = unix.Uname(&system) // it fails only for a wrong address
	table, _ := os.ReadFile("/lib/modules/" + unix.ByteSliceToString(system.Release[:]) + "/modules.devname")
	var errs []error
	for line := range strings.Lines(string(table)) {
		var module, name string
		n := node{mode: 0o600}
		if _, err := fmt.Sscanf(line, "%s %s c%d:%d", &module, &name, &n.major, &n.minor); err == nil {
			n.path = filepath.Join("/dev", name)
			errs = append(errs, n.ensure())
		}
	}
	if exists("/dev/fuse") {
		errs = append(errs, os.Chmod("/dev/fuse", 0o666))
	}
	return errors.Join(errs...)
}
