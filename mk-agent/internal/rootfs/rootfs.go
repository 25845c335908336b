// Package rootfs takes the agent from an initramfs to the root file system: it mounts the root of
// the kernel command line and switches to it, or it follows another program's switch_root.
package rootfs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/wakeup"
	"mknet/mk-agent/internal/cmdline"
)

const (
	// devicePatience is how long to wait for the root's device without rootwait. The kernel waits
	// for its drivers' probes instead, which a program cannot see.
	devicePatience = 30 * time.Second
	// newRoot is the mount point in the initramfs.
	newRoot = "/.mk-agent-root"
)

// Root is a root file system, with the meaning that init/do_mounts.c gives to its parameters.
type Root struct {
	Source   string        // root=; a file system without a device may have none
	Types    []string      // rootfstype=; none: try all that need a device
	Options  string        // rootflags=
	Writable bool          // rw; the default is ro
	Patience time.Duration // for the device; 0: no limit
}

// Parse returns the root that line names, or nil if the initramfs is the root.
func Parse(line cmdline.Line) (*Root, error) {
	r := &Root{
		Source:   line.Value("root"),
		Types:    strings.FieldsFunc(line.Value("rootfstype"), func(c rune) bool { return c == ',' }),
		Options:  line.Value("rootflags"),
		Writable: line.Last("ro", "rw") == "rw",
		Patience: devicePatience,
	}
	// These two types choose the file system of the initramfs itself (init_rootfs).
	namesType := slices.ContainsFunc(r.Types, func(t string) bool { return t != "tmpfs" && t != "ramfs" })
	if (r.Source == "" && !namesType) || r.Source == "/dev/ram0" || r.Source == "/dev/ram" {
		return nil, nil
	}
	if strings.Contains(r.Source, "=") || r.Source == "/dev/nfs" || r.Source == "/dev/cifs" {
		return nil, fmt.Errorf("root=%q: mk-agent cannot find such a root: name its device, such as root=/dev/vda1", r.Source)
	}
	if line.Last("rootwait") != "" {
		r.Patience = 0
	}
	if seconds, err := strconv.ParseUint(line.Value("rootwait"), 10, 31); err == nil {
		r.Patience = time.Duration(seconds)*time.Second + time.Millisecond
	}
	return r, nil
}

// Switch mounts r, takes /proc, /sys and /dev along, and makes r the root of this process.
func (r *Root) Switch(ctx context.Context, log *slog.Logger) error {
	if err := os.MkdirAll(newRoot, 0o700); err != nil {
		return err
	}
	if err := r.mountWhenPossible(ctx, log); err != nil {
		return err
	}
	for _, dir := range []string{"/proc", "/sys", "/dev"} {
		if r.Writable {
			_ = os.Mkdir(newRoot+dir, 0o755) // it usually exists
		}
		// If the root has no place for it, the caller mounts it again.
		_ = unix.Mount(dir, newRoot+dir, "", unix.MS_MOVE, "")
	}
	// pivot_root(2) cannot move an initramfs.
	if err := os.Chdir(newRoot); err != nil {
		return err
	}
	if err := unix.Mount(".", "/", "", unix.MS_MOVE, ""); err != nil {
		return fmt.Errorf("move the new root to /: %w", err)
	}
	if err := unix.Chroot("."); err != nil {
		return fmt.Errorf("enter the new root: %w", err)
	}
	return os.Chdir("/")
}

func (r *Root) mountWhenPossible(ctx context.Context, log *slog.Logger) error {
	known, err := os.ReadFile("/proc/filesystems")
	if err != nil {
		return err
	}
	types, needsDevice, err := r.candidates(string(known))
	if err != nil {
		return err
	}
	if needsDevice {
		if err := r.waitForDevice(ctx, log); err != nil {
			return err
		}
	}
	return r.mount(types)
}

// candidates returns the types to try. known is the text of /proc/filesystems.
func (r *Root) candidates(known string) (types []string, needsDevice bool, err error) {
	nodev := false
	for line := range strings.Lines(known) {
		flag, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if slices.Contains(r.Types, name) || (len(r.Types) == 0 && flag == "") {
			types = append(types, name)
			nodev = nodev || flag == "nodev"
		}
	}
	switch {
	case len(types) == 0:
		return nil, false, fmt.Errorf("the kernel has no file system for rootfstype=%q: add its module to the initramfs",
			strings.Join(r.Types, ","))
	case nodev, r.Source == "": // some types, such as daxfs, find their data by rootflags
		return types, false, nil
	case !strings.HasPrefix(r.Source, "/"):
		return nil, false, fmt.Errorf("root=%q: name a device, such as root=/dev/vda1, or add a rootfstype that needs none",
			r.Source)
	}
	return types, true, nil
}

func (r *Root) waitForDevice(ctx context.Context, log *slog.Logger) error {
	begin := time.Now()
	logged := false
	for {
		_, err := os.Stat(r.Source)
		waited := time.Since(begin)
		switch {
		case err == nil:
			return nil
		case r.Patience > 0 && waited > r.Patience:
			return fmt.Errorf("root=%q: no such device after %s: add the module of its driver to the initramfs",
				r.Source, r.Patience.Round(time.Second))
		case waited > time.Second && !logged:
			log.Info("waiting for the root device", "root", r.Source)
			logged = true
		}
		if !wakeup.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// mount tries each type. Like the kernel, it mounts a write-protected device read-only.
func (r *Root) mount(types []string) error {
	source := r.Source
	if source == "" {
		source = "none"
	}
	var failures []string
	for _, fsType := range types {
		err := error(unix.EROFS)
		if r.Writable {
			err = unix.Mount(source, newRoot, fsType, unix.MS_SILENT, r.Options)
		}
		if errors.Is(err, unix.EROFS) || errors.Is(err, unix.EACCES) {
			err = unix.Mount(source, newRoot, fsType, unix.MS_SILENT|unix.MS_RDONLY, r.Options)
		}
		if err == nil {
			return nil
		}
		failures = append(failures, fmt.Sprintf("as %s: %v", fsType, err))
	}
	return fmt.Errorf("mount the root %q %s (check rootfstype and rootflags, and that the initramfs has the type's module)",
		source, strings.Join(failures, ", "))
}
