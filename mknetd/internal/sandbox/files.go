package sandbox

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// mirrored are the directories in which the command's files differ from the host's.
var mirrored = []string{"/etc", "/run"}

const (
	// followPeriod is the time until the command sees a new entry of the host. inotify would be
	// faster, but all of root's programs share 128 instances of it.
	followPeriod = 100 * time.Millisecond
	// socketScanPeriod is longer, because a desktop's table has thousands of sockets.
	socketScanPeriod = 500 * time.Millisecond
)

// files is the mount namespace of a sandbox. The host sees none of its mounts.
type files struct {
	command *Command
	view    *view
	sockets socketTable // the host's

	mu      sync.Mutex
	mirrors []*mirror
	guards  guards

	// Only in strict mode:
	mounts   []*procfs.MountInfo // the host's
	shields  bool                // see shieldSockets
	writable []string            // with the private directories
	home     home
	hidden   []*hidden
	git      *repositories
}

// mountFiles gives the command its view of the files. It can change the command's variables.
func mountFiles(c *Command, shields bool) (*files, error) {
	table, err := os.Open(fmt.Sprintf("/proc/%d/net/unix", c.ParentPID))
	if err != nil {
		return nil, err
	}
	f := &files{
		command: c,
		view:    viewOf(*c),
		sockets: socketTable{table},
		guards:  newGuards(),
		shields: shields,
	}
	umask := unix.Umask(0o022)
	defer unix.Umask(umask)

	// Without NOSUID, the kernel refuses to start a program with file capabilities, such as ping.
	all := &unix.MountAttr{Propagation: unix.MS_SLAVE, Attr_set: unix.MOUNT_ATTR_NOSUID}
	if c.Strict != nil {
		all.Propagation = unix.MS_PRIVATE // a later mount of the host would be writable
	}
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, all); err != nil {
		return nil, fmt.Errorf("keep mounts from the host: %w", err)
	}
	if c.Strict != nil {
		err = f.mountStrict()
	} else {
		err = f.mountDefault()
	}
	if err != nil {
		f.home.remove()
		return nil, err
	}
	for _, path := range c.ReadOnly {
		err := f.guards.add(path)
		if err != nil && !errors.Is(err, unix.ENOENT) { // a private /tmp can hide it
			warn(fmt.Sprintf("the command can change %q: %v", path, err)) // a home on NFS refuses root
		}
	}
	return f, nil
}

func (f *files) mountDefault() error {
	if err := f.view.mask(append(f.view.masked, f.sockets.movableServices()...)); err != nil {
		return err
	}
	return f.mountSystem()
}

// mountSystem mounts /proc, /sys, /etc and /run.
func (f *files) mountSystem() error {
	workingDir, _ := unix.Getwd() // it may be deleted
	if err := unix.Mount("proc", "/proc", "proc", noPrograms, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	if err := mountSys(); err != nil {
		return fmt.Errorf("mount /sys: %w", err)
	}
	for _, path := range mirrored {
		if err := f.addMirror(path, workingDir); err != nil {
			return fmt.Errorf("give the command its own %s: %w", path, err)
		}
	}
	for path, text := range f.view.own {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func (f *files) addMirror(path, workingDir string) error {
	target := resolved(path)
	m, err := newMirror(f.view, path, unix.AT_FDCWD, unix.AT_FDCWD, target)
	if err != nil {
		return err
	}
	f.mirrors = append(f.mirrors, m)
	if err := m.update(); err != nil {
		return err
	}
	if within(workingDir, target) { // else relative paths would lead under the mirror
		return os.Chdir(workingDir)
	}
	return nil
}

// followHost applies the host's changes until this process ends. It prints nothing, because the terminal
// is the command's.
func (f *files) followHost() {
	masked := time.Now()
	for now := range time.Tick(followPeriod) {
		f.mu.Lock()
		for _, m := range f.mirrors {
			_ = m.update() // the command only sees less
		}
		f.guards.restore()
		if f.command.Strict != nil {
			f.followStrict()
		} else if now.Sub(masked) >= socketScanPeriod {
			masked = now
			_ = f.view.mask(f.sockets.movableServices()) // the next round tries again
		}
		f.mu.Unlock()
	}
}

func (f *files) followStrict() {
	f.hideAgain()
	f.git.restore()
	if f.shields {
		_ = f.view.mask(f.sockets.bound()) // the next round tries again
	}
}

// finish warns of changed files, and copies new ones to the host. All processes of the command must have ended.
func (f *files) finish() error {
	f.mu.Lock() // for good, so that no guard comes back
	warn(f.guards.changes()...)
	var errs []error
	if f.command.Strict != nil {
		warn(append(f.hiddenWarnings(), f.git.finish()...)...)
		errs = append(errs, f.home.finish(f.command))
		f.home.remove()
	}
	for _, m := range f.mirrors {
		errs = append(errs, m.copyToHost(&f.command.User))
	}
	return errors.Join(errs...)
}

func warn(warnings ...string) {
	for _, text := range warnings {
		fmt.Fprintln(os.Stderr, "mknetd: warning:", text)
	}
}
