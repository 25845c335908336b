package sandbox

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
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

// ownDir has the command's runtime files, and its home if the user has none. It is not in /tmp, which --allow-write
// can share,
// nor in /dev, of which a child kernel has its own.
const ownDir = "/run/mknetd-run"

// trees are copies of the host's mounts, by the path at which the command gets them.
type trees map[string]*os.File

func (t trees) clone(from, to string) (err error) {
	t[to], err = cloneTree(from, unix.AT_RECURSIVE)
	return err
}

// mountStrict has these stages:
//
//  1. Copy the mounts of the writable paths, make the layers, and make all other mounts read-only.
//  2. Copy what the command needs from the host's /dev and /tmp, and cover these.
//  3. Attach the copies and the layers.
//  4. Hide files, and guard the repositories and mknet's programs.
func (f *files) mountStrict() (err error) {
	c := f.command
	f.mounts, err = mountTable()
	if err != nil {
		return err
	}
	f.hidden = f.findHidden()
	copies := trees{}
	for _, path := range c.Strict.Writable {
		if err := copies.clone(path, path); err != nil {
			return err
		}
	}
	if err := f.addHome(copies); err != nil {
		return fmt.Errorf("give the command its own home: %w", err)
	}
	readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, readOnly); err != nil {
		return fmt.Errorf("make the host's files read-only: %w", err)
	}

	private := []string{"/dev", resolved("/tmp"), ownDir}
	if err := errors.Join(copies.cloneDevices(), copies.cloneNamed(c, private)); err != nil {
		return err
	}
	if f.shields {
		if err := f.shieldSockets(); err != nil {
			return fmt.Errorf("hide the host's sockets: %w", err)
		}
	}
	if err := errors.Join(f.mountSystem(), mountPrivate(c.User.Uid)); err != nil {
		return err
	}

	if err := copies.attach(private); err != nil {
		return err
	}
	f.writable = slices.Concat(private, c.Strict.Writable, f.home.dirs())
	if c.VMM == nil { // through the file server, a child could write to /proc/PID/mem of its own launcher
		f.writable = append(f.writable, "/proc")
	} else if err := errors.Join(c.VMM.addFiles(c.User.Uid), f.openWayToWorkingDir()); err != nil {
		return err
	}
	c.moveTemporaryDirs()
	return f.protect()
}

// protect is the last stage of mountStrict.
func (f *files) protect() error {
	c := f.command
	for _, k := range f.home.kept {
		if err := k.start(&c.User); err != nil {
			return err
		}
	}
	if withinAny(c.Strict.WorkingDir, f.home.dirs()) && !exists(c.Strict.WorkingDir+"/.git") {
		c.Env = c.Env.With("GIT_DISCOVERY_ACROSS_FILESYSTEM", "1") // the directory above is in the layer
	}
	repositories := searchGit(c) // first, because a hidden file can name hooks
	for _, h := range f.hidden {
		if err := f.hide(h); err != nil {
			return fmt.Errorf("hide %q: %w", h.path, err)
		}
	}
	f.writable = slices.DeleteFunc(f.writable, func(path string) bool { return !exists(path) }) // a cover has it
	if err := os.Chdir(c.Strict.WorkingDir); err != nil {                                       // the old one is read-only
		return err
	}
	if err := f.guardRepositories(repositories); err != nil {
		return fmt.Errorf("guard a repository: %w", err)
	}
	if err := f.guardPrograms(); err != nil {
		return err
	}
	if f.shields {
		return f.view.mask(f.sockets.bound())
	}
	return nil
}

func (t trees) cloneDevices() error {
	for _, path := range devices {
		if err := t.clone(path, path); err != nil {
			return err
		}
	}
	for fd := range firstExtra { // ttyname(3) searches /dev for the command's own terminal
		path, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
		if strings.HasPrefix(path, "/dev/pts/") && versionOf(path) == versionOf(fmt.Sprint("/proc/self/fd/", fd)) {
			return t.clone(path, "/dev/console")
		}
	}
	return nil
}

// cloneNamed copies what a private directory or an overlay would hide: named sockets, such as an SSH agent's, and
// the symbolic links on the way to each named path.
func (t trees) cloneNamed(c *Command, private []string) error {
	var links []string
	for _, path := range slices.Concat(c.Sockets, c.Strict.Given, c.ReadOnly,
		[]string{c.Env.Get("PWD"), c.Env.Get("HOME")}) {
		resolution, _ := Resolve(path) // only a variable can be wrong
		for _, step := range resolution.Steps {
			if step.IsLink && deviceLinks[step.Path] == "" && withinAny(step.Path, private) {
				links = append(links, step.Path)
			}
		}
	}
	for _, path := range append(links, c.resolvedSockets()...) {
		if t[path] != nil || withinAny(path, c.Strict.Writable) {
			continue
		}
		if err := t.clone(path, path); err != nil {
			return err
		}
	}
	return nil
}

func (c Command) resolvedSockets() (paths []string) {
	for _, socket := range c.Sockets {
		paths = append(paths, resolved(socket))
	}
	return paths
}

// moveTemporaryDirs changes the variables that name a directory which is read-only now.
func (c *Command) moveTemporaryDirs() {
	for _, name := range []string{"TMPDIR", "TMP", "TEMP"} {
		if dir := c.Env.Get(name); dir != "" && !c.Strict.CanWrite(dir) {
			c.Env = c.Env.With(name, "/tmp")
		}
	}
	dir := c.Env.Get("XDG_RUNTIME_DIR")
	hasSocket := slices.ContainsFunc(c.resolvedSockets(), func(path string) bool { return within(path, resolved(dir)) })
	if dir != "" && !c.Strict.CanWrite(dir) && !hasSocket { // clients find such a socket by the variable
		c.Env = c.Env.With("XDG_RUNTIME_DIR", ownDir)
	}
}

func mountPrivate(user uint32) error {
	for _, m := range []struct{ path, kind, options string }{
		{"/tmp", "tmpfs", "mode=1777"},
		{"/dev", "tmpfs", "mode=755"},
		{"/dev/shm", "tmpfs", "mode=1777"},
		{ownDir, "tmpfs", fmt.Sprint("mode=700,uid=", user)},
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
	return nil
}

// attach makes all mount points first, so that none of them is made in a directory of the host.
func (t trees) attach(private []string) error {
	paths := slices.Sorted(maps.Keys(t))
	for _, path := range paths {
		if !withinAny(path, private) {
			continue
		}
		if err := makeMountPoint(path, isDirectory(t[path])); err != nil {
			return err
		}
	}
	for _, path := range paths {
		if err := attach(t[path], path); err != nil {
			return err
		}
	}
	return nil
}

func makeMountPoint(path string, isDir bool) error {
	if isDir {
		return os.MkdirAll(path, 0o755)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := unix.Mknod(path, unix.S_IFREG, 0); err != nil && !errors.Is(err, unix.EEXIST) {
		return &os.PathError{
			Op:   "create",
			Path: path,
			Err:  err,
		}
	}
	return nil
}
