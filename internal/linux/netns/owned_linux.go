package netns

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// Dir is the folder where iproute2 keeps named namespaces.
const Dir = "/run/netns"

// ownedPrefix and the full generation are the name of a namespace from Make.
const ownedPrefix = "mk-"

// preparing protects prepareDir: if the folder is mounted on itself twice, the second
// mount hides files of the first.
var preparing sync.Mutex

func ownedPath(g endpoint.Generation) string { return filepath.Join(Dir, ownedPrefix+g.String()) }

// Make makes a namespace with lo up, for a runtime that brings none, and mounts it
// below Dir. If mknetd dies meanwhile, Owned finds the file.
func Make(g endpoint.Generation) (*Namespace, error) {
	n, err := makeAt(ownedPath(g))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make namespace %s: %w", g, err), Remove(g))
	}
	n.id.Owned = true
	return n, nil
}

func makeAt(path string) (*Namespace, error) {
	if err := prepareDir(); err != nil {
		return nil, err
	}
	// NewNamed may fail after it has moved the thread, and only after f does apart move it back.
	err := apart(func() error { return nil }, func() error {
		handle, err := netns.NewNamed(filepath.Base(path))
		if err != nil {
			return err
		}
		defer handle.Close()
		lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}
		if err := netlink.LinkSetUp(lo); err != nil {
			return fmt.Errorf("set lo up: %w", err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return Open(path)
}

// ShortPath is the name that the line protocol requires for a namespace from Make. The
// runtime's own daemon uses such names too, so only the long name shows that one is ours.
func ShortPath(g endpoint.Generation) string { return filepath.Join(Dir, ownedPrefix+g.Short()) }

// EnsureShortPath mounts the namespace from Make at ShortPath, too.
func EnsureShortPath(g endpoint.Generation) error {
	path := ShortPath(g)
	if f, err := open(path); err == nil {
		return f.Close()
	}
	if err := os.WriteFile(path, nil, 0o444); err != nil { // the mount needs a file
		return err
	}
	if err := unix.Mount(ownedPath(g), path, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s: %w", path, err)
	}
	return nil
}

// Hidden reports whether Dir is a slave mount, as in a systemd unit with ProtectHome. The host
// then does not see the namespaces from Make, and they end with mknetd.
func Hidden() (hidden bool) {
	mounts, _ := procfs.GetMounts() // only a warning depends on it
	for _, m := range mounts {
		if m.MountPoint == Dir {
			_, hidden = m.OptionalFields["master"]
		}
	}
	return hidden
}

// prepareDir makes Dir a shared mount point, like `ip netns add`. So Remove also
// unmounts copies in other mount namespaces.
func prepareDir() error {
	preparing.Lock()
	defer preparing.Unlock()
	if err := os.MkdirAll(Dir, 0o755); err != nil {
		return err
	}
	err := unix.Mount("", Dir, "", unix.MS_SHARED|unix.MS_REC, "")
	if !errors.Is(err, unix.EINVAL) { // EINVAL: not a mount point yet
		return err
	}
	if err := unix.Mount(Dir, Dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s on itself: %w", Dir, err)
	}
	return unix.Mount("", Dir, "", unix.MS_SHARED|unix.MS_REC, "")
}

// Remove unmounts the namespace from Make and deletes its file, if they exist. The
// kernel deletes the namespace after its last user.
func Remove(g endpoint.Generation) error {
	// The long name goes last, because Owned finds only that after a crash.
	if err := unmount(ShortPath(g)); err != nil {
		return err
	}
	return unmount(ownedPath(g))
}

func unmount(path string) error {
	// EINVAL: not mounted, ENOENT: not there.
	if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil &&
		!errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Owned lists the generations with a namespace from Make, or with its file.
func Owned() ([]endpoint.Generation, error) {
	paths, err := filepath.Glob(filepath.Join(Dir, ownedPrefix+"*"))
	var found []endpoint.Generation
	for _, path := range paths {
		digits := strings.TrimPrefix(filepath.Base(path), ownedPrefix)
		if g, err := endpoint.ParseGeneration(digits); err == nil {
			found = append(found, g)
		}
	}
	return found, err
}

// LoopbackUp sets lo up, which a runtime may do only after its networks.
func (n *Namespace) LoopbackUp() error {
	return n.Netlink().LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}})
}
