package sandbox

import (
	"os"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// mountTable returns the mounts of this namespace.
func mountTable() ([]*procfs.MountInfo, error) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	mounts, err := procfs.GetMounts()
	for _, m := range mounts {
		m.MountPoint = unescape.Replace(m.MountPoint)
		m.Root = unescape.Replace(m.Root)
	}
	return mounts, err
}

// overlayFunc makes an overlay over one directory, without the mounts below it.
type overlayFunc func(lower *os.File) (*os.File, error)

// cover adds an overlay over a directory, and over each mount below it. A mount that takes none is read-only.
func (f *files) cover(t trees, top string, overlay overlayFunc) error {
	if err := t.addOverlay(top, overlay); err != nil {
		return err
	}
	for _, m := range f.mounts {
		path := m.MountPoint
		if !within(path, top) || t[path] != nil || withinAny(path, f.command.Strict.Writable) {
			continue
		}
		if t.addOverlay(path, overlay) == nil {
			continue
		}
		if tree, err := readOnlyTree(path, 0); err == nil { // another mount may hide it
			t[path] = tree
		}
	}
	return nil
}

func (t trees) addOverlay(path string, overlay overlayFunc) error {
	lower, err := openPath(path)
	if err != nil {
		return err
	}
	defer lower.Close()
	tree, err := overlay(lower)
	if err == nil {
		t[path] = tree
	}
	return err
}

// shieldSockets stands in for a connector. A socket refuses connections through an overlay, so the read-only
// directories get one. followHost covers the other sockets that the host's table names.
func (f *files) shieldSockets() error {
	const empty = "/dev/shm" // the command gets another one later
	if err := unix.Mount("tmpfs", empty, "tmpfs", unix.MS_RDONLY, ""); err != nil {
		return err
	}
	shields := trees{}
	for _, dir := range subdirectories("/") {
		dir = dir[1:]
		if withinAny(dir, []string{"/proc", "/sys", "/dev", "/tmp"}) {
			continue
		}
		// Without an upper directory, an overlay needs two lower ones.
		_ = f.cover(shields, dir, func(lower *os.File) (*os.File, error) { // the warning names what stays open
			return newTree("overlay", map[string]string{"lowerdir": pathAt(descriptor(lower), ".") + ":" + empty})
		})
	}
	return shields.attach(nil)
}

// ownerOf asks no file server, which may not answer.
func ownerOf(f *os.File) (unix.Statx_t, error) {
	var s unix.Statx_t
	const wanted = unix.STATX_TYPE | unix.STATX_MODE | unix.STATX_UID | unix.STATX_GID
	err := unix.Statx(descriptor(f), "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, wanted, &s)
	return s, err
}
