package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// devices are all that the command sees of the host's /dev. Other terminals of the user are not
// among them, because the command could read a password there.
var devices = []string{"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"}

var deviceLinks = map[string]string{
	"/dev/fd":     "/proc/self/fd",
	"/dev/stdin":  "/proc/self/fd/0",
	"/dev/stdout": "/proc/self/fd/1",
	"/dev/stderr": "/proc/self/fd/2",
	"/dev/ptmx":   "pts/ptmx",
}

// mountStrict makes the host's files read-only, and mounts the private directories and the plan's Mounts over them.
func (f *files) mountStrict() error {
	c := f.command
	readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, readOnly); err != nil {
		return fmt.Errorf("make the host's files read-only: %w", err)
	}
	nodes := trees{}
	if err := nodes.cloneDevices(); err != nil {
		return err
	}
	if f.shields {
		if err := shieldSockets(c.Strict.Writable); err != nil {
			return fmt.Errorf("hide the host's sockets: %w", err)
		}
	}
	if err := f.mountSystem(); err != nil {
		return err
	}
	if err := f.showModules(); err != nil {
		warn(fmt.Sprint("the child cannot load modules: ", err))
	}
	if err := mountPrivate(c.User.Uid, nodes); err != nil {
		return err
	}
	for _, r := range f.mounts {
		if err := f.apply(r); err != nil {
			return err
		}
		if r.By == plan.Overlay && r.Variable == "HOME" {
			f.protectFolders(r.Path)
		}
		if r.By == plan.Overlay && fspath.Within(c.Strict.WorkingDir, r.Path) && !fspath.Exists(c.Strict.WorkingDir+"/.git") {
			c.Env = c.Env.With("GIT_DISCOVERY_ACROSS_FILESYSTEM", "1") // the directory above is in the layer
		}
	}
	if c.VMM != nil {
		if err := errors.Join(c.VMM.addFiles(c.User.Uid), f.openWayToWorkingDir()); err != nil {
			return err
		}
		c.VMM.shared = f.sharedPaths()
	}
	c.moveTemporaryDirs()
	return nil
}

// protectFolders makes the user's own entries of the home read-only. It mounts those of the overlay, in which the host
// cannot take a cover away. If an entry stays writable, a change to it fails the job at its end.
func (f *files) protectFolders(home string) {
	for _, e := range fspath.Entries(home) {
		path := filepath.Join(home, e.Name())
		needsLayer := slices.ContainsFunc(f.mounts, func(r *row) bool {
			return r.By == plan.CopyBack && fspath.Within(r.Path, path)
		})
		getsCover := slices.ContainsFunc(f.guards, func(r *row) bool { return r.IsData && r.Path == path && r.Shown == nil })
		if plan.IsFolder(home, path) && e.Type() != os.ModeSymlink && !needsLayer && !getsCover {
			_ = protect(path) // the user may just have removed it
		}
	}
}

// sharedPaths returns the files and directories to which both the command and the host can write.
func (f *files) sharedPaths() (paths []string) {
	for _, r := range f.mounts {
		if r.Kind == plan.Writable && r.By == plan.Bind && f.facts.Files[r.Path].Type != plan.Special {
			paths = append(paths, r.Path)
		}
	}
	return paths
}

// writable returns the paths at which Landlock allows writes.
func (f *files) writable() []string {
	paths := []string{"/dev", plan.OwnDir}
	if f.command.VMM == nil { // through the file server, a child could write to /proc/PID/mem of its own launcher
		paths = append(paths, "/proc")
	} else if m := f.command.VMM.Modules; m.index != "" {
		paths = append(paths, m.place())
	}
	for _, r := range f.mounts {
		if r.Kind != plan.ReadOnly && fspath.Exists(r.Path) { // else a cover has it
			paths = append(paths, r.Path)
		}
	}
	return paths
}

func (t trees) cloneDevices() (err error) {
	for _, path := range devices {
		t[path], err = cloneTree(path, 0)
		if err != nil {
			return err
		}
	}
	for fd := range firstExtra { // ttyname(3) searches /dev for the command's own terminal
		link := fmt.Sprint("/proc/self/fd/", fd)
		path, _ := os.Readlink(link)
		if strings.HasPrefix(path, "/dev/pts/") && fspath.VersionOf(path) == fspath.VersionOf(link) {
			t["/dev/console"], err = cloneTree(path, 0)
			return err
		}
	}
	return nil
}

func (c Command) resolvedSockets() (paths []string) {
	for _, socket := range c.Sockets {
		paths = append(paths, fspath.Resolved(socket))
	}
	return paths
}

// moveTemporaryDirs changes the variables that name a directory which is read-only now.
func (c *Command) moveTemporaryDirs() {
	for _, name := range []string{"TMPDIR", "TMP", "TEMP"} {
		dir := c.Env.Get(name)
		switch {
		case dir == "" || c.Strict.CanWrite(dir):
		case fspath.WithinAny(fspath.Resolved(dir), []string{"/dev/shm", "/run/user"}): // these files must reach no disk
			c.Env = c.Env.With(name, "/dev/shm")
		default:
			c.Env = c.Env.With(name, "/tmp")
		}
	}
	dir := c.Env.Get("XDG_RUNTIME_DIR")
	hasSocket := fspath.HoldsAny(fspath.Resolved(dir), c.resolvedSockets())
	if dir != "" && !c.Strict.CanWrite(dir) && !hasSocket { // clients find such a socket by the variable
		c.Env = c.Env.With("XDG_RUNTIME_DIR", plan.OwnDir)
	}
}

func mountPrivate(user uint32, nodes trees) error {
	for _, m := range []struct{ path, kind, options string }{
		{"/dev", "tmpfs", "mode=755"},
		{"/dev/shm", "tmpfs", "mode=1777"},
		{plan.OwnDir, "tmpfs", fmt.Sprint("mode=700,uid=", user)},
		{"/dev/pts", "devpts", "newinstance,ptmxmode=666"},
	} {
		if err := os.MkdirAll(m.path, 0o755); err != nil {
			return err
		}
		if err := unix.Mount(m.kind, m.path, m.kind, unix.MS_NOSUID, m.options); err != nil {
			return fmt.Errorf("give the command its own %s: %w", m.path, err)
		}
	}
	for path, target := range deviceLinks {
		if err := os.Symlink(target, path); err != nil {
			return err
		}
	}
	for path := range nodes {
		if err := makeMountPoint(path, false); err != nil {
			return err
		}
	}
	return nodes.attach()
}

func makeMountPoint(path string, isDir bool) error {
	if isDir {
		return os.MkdirAll(path, 0o755)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := unix.Mknod(path, unix.S_IFREG, 0); err != nil && !errors.Is(err, unix.EEXIST) {
		return &os.PathError{Op: "create", Path: path, Err: err}
	}
	return nil
}
