package netlab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// EmptyDirectory gives the private host an empty directory in memory. The machine need not
// have that directory, and does not get it.
func EmptyDirectory(dir string, mode os.FileMode) error {
	existing := dir
	for unix.Access(existing, unix.F_OK) != nil {
		existing = filepath.Dir(existing)
	}
	if existing != dir {
		if err := overlay(existing); err != nil {
			return fmt.Errorf("make %s in an overlay: %w", dir, err)
		}
	}
	if err := errors.Join(os.MkdirAll(dir, 0o755), unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("mode=%o", mode))); err != nil {
		return fmt.Errorf("mount a tmpfs on %s: %w", dir, err)
	}
	return nil
}

// overlay keeps all changes of dir in memory. An existing overlay is ours or a container's. It
// gets no second one, because Linux stacks only two, and some tests mount their own.
func overlay(dir string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || dir == "/" || fs.Type == unix.OVERLAYFS_SUPER_MAGIC || fs.Type == unix.TMPFS_MAGIC {
		return err
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return err
	}
	before, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer before.Close()
	info, err := before.Stat()
	if err != nil {
		return err
	}
	upper, work := labDir+"/upper"+dir, labDir+"/work"+dir
	err = errors.Join(os.MkdirAll(upper, 0o755), os.Chmod(upper, info.Mode()), os.MkdirAll(work, 0o700),
		unix.Mount("overlay", dir, "overlay", 0, "lowerdir="+dir+",upperdir="+upper+",workdir="+work))
	// An overlay hides the mounts below it, such as /etc/ssl/certs or a CI's workspace.
	for line := range strings.Lines(string(mounts)) {
		if below, ok := strings.CutPrefix(strings.Fields(line)[1], dir+"/"); ok && err == nil {
			// A mount that has gone, or that root cannot enter, is of no use to a test.
			_ = unix.Mount(fmt.Sprintf("/proc/self/fd/%d/%s", before.Fd(), below), dir+"/"+below, "", unix.MS_BIND, "")
		}
	}
	return err
}
