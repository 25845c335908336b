package sandbox

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

const noPrograms = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// mountSys mounts a sysfs that shows the sandbox's links. It keeps the mounts below the host's,
// because runtimes read their limits from /sys/fs/cgroup.
func mountSys() error {
	var system unix.Statfs_t
	if unix.Statfs("/sys", &system) != nil || system.Type != unix.SYSFS_MAGIC {
		return nil // the host has none
	}
	host, err := os.Open("/sys")
	if err != nil {
		return err
	}
	defer host.Close()
	mounts, err := mountTable()
	if err != nil {
		return err
	}
	if err := unix.Mount("sysfs", "/sys", "sysfs", noPrograms|uintptr(system.Flags&unix.ST_RDONLY), ""); err != nil {
		return err
	}
	var bound []string
	for _, m := range mounts {
		name, inside := strings.CutPrefix(m.MountPoint, "/sys/")
		if !inside || slices.ContainsFunc(bound, func(dir string) bool { return fspath.Within(name, dir) }) {
			continue
		}
		if err := bind(descriptor(host), name, unix.AT_FDCWD, m.MountPoint); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("keep %s: %w", m.MountPoint, err)
		}
		bound = append(bound, name)
	}
	return nil
}
