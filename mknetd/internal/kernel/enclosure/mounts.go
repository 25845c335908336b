package enclosure

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// mirrored are the directories in which the command's files differ from the host's.
var mirrored = []string{"/etc", "/run"}

// mirrorPeriod is the time until the command sees a new entry of the host. inotify would be
// faster, but all of root's programs share 128 instances of it.
const mirrorPeriod = 100 * time.Millisecond

const noPrograms = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// mountOwn gives the enclosure its view of the files. The host sees none of these mounts.
func mountOwn(v *view) error {
	dir, _ := unix.Getwd() // it may be deleted
	// Without NOSUID, the kernel refuses to start a program with file capabilities, such as ping.
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, &unix.MountAttr{Propagation: unix.MS_SLAVE, Attr_set: unix.MOUNT_ATTR_NOSUID}); err != nil {
		return fmt.Errorf("keep mounts from the host: %w", err)
	}
	if err := unix.Mount("proc", "/proc", "proc", noPrograms, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	if err := mountSys(); err != nil {
		return fmt.Errorf("mount /sys: %w", err)
	}
	for _, path := range v.masked {
		if err := bind(unix.AT_FDCWD, os.DevNull, unix.AT_FDCWD, path); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("hide %s: %w", path, err)
		}
	}
	for _, path := range mirrored {
		if err := startMirror(v, path, dir); err != nil {
			return fmt.Errorf("give the command its own %s: %w", path, err)
		}
	}
	for path, text := range v.own {
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o644), os.Chmod(path, 0o644)); err != nil { // whatever the umask is
			return err
		}
	}
	return nil
}

// startMirror covers a directory, and follows the host until this process ends.
func startMirror(v *view, path, workingDir string) error {
	place := resolved(path)
	m, err := newMirror(v, path, unix.AT_FDCWD, unix.AT_FDCWD, place)
	if err == nil {
		err = m.update()
	}
	if err == nil && within(workingDir, place) { // else relative paths would lead under the mirror
		err = os.Chdir(workingDir)
	}
	if err != nil {
		return err
	}
	go func() {
		for range time.Tick(mirrorPeriod) {
			_ = m.update() // the command only sees less, and the terminal is its own
		}
	}()
	return nil
}

// mountSys mounts a sysfs that shows the enclosure's links. It keeps the mounts below the host's,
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
	mounts, err := procfs.GetMounts()
	if err != nil {
		return err
	}
	if err := unix.Mount("sysfs", "/sys", "sysfs", noPrograms|uintptr(system.Flags&unix.ST_RDONLY), ""); err != nil {
		return err
	}
	var kept []string
	for _, m := range mounts {
		name, inside := strings.CutPrefix(m.MountPoint, "/sys/")
		if !inside || slices.ContainsFunc(kept, func(dir string) bool { return within(name, dir) }) {
			continue
		}
		if err := bind(descriptor(host), name, unix.AT_FDCWD, m.MountPoint); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("keep %s: %w", m.MountPoint, err)
		}
		kept = append(kept, name)
	}
	return nil
}
