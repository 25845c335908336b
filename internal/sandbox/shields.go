package sandbox

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

// shieldSockets stands in for a connector. A socket refuses connections through an overlay, so the read-only
// directories get one. followSockets covers the other sockets that the host's table names.
func shieldSockets(writable []string) error {
	const empty = "/dev/shm" // the command gets another one later
	mounts, err := mountTable()
	if err := errors.Join(err, unix.Mount("tmpfs", empty, "tmpfs", unix.MS_RDONLY, "")); err != nil {
		return err
	}
	paths := fspath.Subdirectories("/")
	for _, m := range mounts {
		paths = append(paths, m.MountPoint)
	}
	shields := trees{}
	skipped := append([]string{"/proc", "/sys", "/dev", "/tmp"}, writable...)
	for _, path := range paths {
		if path == "/" || shields[path] != nil || fspath.WithinAny(path, skipped) {
			continue
		}
		if tree, err := newShield(path, empty); err == nil { // another mount may hide it
			shields[path] = tree
		}
	}
	return shields.attach()
}

// newShield returns an overlay over a path, or the path's own mount if that takes none. Without an upper directory,
// an overlay needs two lower ones.
func newShield(path, empty string) (*os.File, error) {
	lower, err := openPath(path)
	if err != nil {
		return nil, err
	}
	defer lower.Close()
	if tree, err := newTree("overlay", map[string]string{"lowerdir": fspath.Of(lower) + ":" + empty}); err == nil {
		return tree, nil
	}
	return readOnlyTree(path, 0)
}
