package sandbox

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/layers"
	"mknet/internal/sandbox/plan"
)

// mirrored are the directories in which the command's files differ from the host's.
var mirrored = []string{"/etc", "/run"}

// files is the mount namespace of a sandbox. The host sees none of its mounts. Its life has these stages:
//
//  1. Gather the facts, and turn them into rows (facts.go, package plan).
//  2. Take from the host what each row needs, while its mounts are still writable (prepare.go).
//  3. Make the host's mounts read-only, mount the private directories (private.go), and apply each row (apply.go).
//  4. After each event in a directory on the way to a row, apply the rows again (follow.go).
//  5. Copy back what lasts, and name what does not (finish.go).
type files struct {
	command *Command
	view    *view
	sockets socketTable // the host's
	facts   plan.Facts
	plan    plan.Plan

	mu      sync.Mutex // from stage 4 on
	mirrors []*mirror
	mounts  []*row
	guards  []*row
	pinned  map[fspath.Inode]string // see pin
	closed  string                  // a closed directory with a closed file, which most covers share

	// Only in strict mode:
	host    *os.File // a copy of the host's mounts as they were, which no path of the command reaches
	store   *layers.Store
	git     *gitguard.Guard
	shields bool // see shieldSockets
}

// newFiles is stage 1.
func newFiles(c *Command) (*files, error) {
	table, err := os.Open(fmt.Sprintf("/proc/%d/net/unix", c.ParentPID))
	if err != nil {
		return nil, err
	}
	f := &files{command: c, view: viewOf(*c), sockets: socketTable{table}, pinned: map[fspath.Inode]string{}}
	// Without NOSUID, the kernel refuses to start a program with file capabilities, such as ping.
	all := &unix.MountAttr{Propagation: unix.MS_SLAVE, Attr_set: unix.MOUNT_ATTR_NOSUID}
	if c.Strict != nil {
		all.Propagation = unix.MS_PRIVATE // a later mount of the host would be writable
	}
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, all); err != nil {
		return nil, fmt.Errorf("keep mounts from the host: %w", err)
	}
	for _, path := range c.ReadOnly {
		list := plan.Row{Path: fspath.Resolved(path), Kind: plan.ReadOnly, By: plan.Guard, Via: path}
		f.facts.Lists = append(f.facts.Lists, list)
	}
	mounts, err := mountTable()
	if err != nil {
		return nil, err
	}
	if c.Strict == nil {
		f.facts.Stores = c.storeRows(mounts)
		return f, nil
	}
	if err := f.openStore(); err != nil {
		return nil, fmt.Errorf("make a directory for the command's private files: %w", err)
	}
	f.facts.Stores = c.storeRows(mounts)
	f.gatherFacts(mounts)
	return f, nil
}

func (f *files) openStore() (err error) {
	c := f.command
	f.host, err = cloneTree("/", unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	return f.asUser(func() (err error) {
		for _, root := range layers.Roots(c.Env.Get("HOME"), c.User.Uid) {
			layers.Sweep(root, c.Strict.Writable, confirmedStderr{})
		}
		f.store, err = layers.New(f.onHost(""), c.Strict.StoreRoot)
		return err
	})
}

// mount is stages 2 and 3. It can change the command's variables.
func (f *files) mount() error {
	umask := unix.Umask(0o022)
	defer unix.Umask(umask)
	if err := f.prepare(); err != nil {
		return err
	}
	if err := f.checkHardLinks(); err != nil {
		return err
	}
	mountBase := f.mountDefault
	if f.command.Strict != nil {
		mountBase = f.mountStrict
	}
	if err := mountBase(); err != nil {
		return err
	}
	for _, r := range f.guards {
		err := f.apply(r)
		if err != nil && slices.Contains(f.command.ReadOnly, r.Via) { // a home on NFS refuses root
			warn(fmt.Sprintf("the command can change %q: %v", r.Via, err))
		} else if err != nil {
			return err
		}
	}
	if f.command.Strict == nil {
		return nil
	}
	return errors.Join(f.maskSockets(), os.Chdir(f.command.Strict.WorkingDir)) // the old one lies below the mounts
}

func (f *files) mountDefault() error {
	if err := errors.Join(f.view.mask(f.view.masked), f.maskSockets()); err != nil {
		return err
	}
	return f.mountSystem()
}

// maskSockets covers the sockets of the host that nothing else keeps from the command.
func (f *files) maskSockets() error {
	switch {
	case f.command.Strict == nil:
		return f.view.mask(f.sockets.movableServices(f.command.Env))
	case f.shields:
		return f.view.mask(f.sockets.bound())
	}
	return nil
}

// onHost returns a path that leads to the host's file, whatever the command has at a resolved path.
func (f *files) onHost(path string) string {
	if f.host == nil {
		return path
	}
	return fspath.Of(f.host) + path
}

func (f *files) asUser(do func() error) error { return asUser(&f.command.User, do) }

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
	target := fspath.Resolved(path)
	m, err := newMirror(f.view, path, unix.AT_FDCWD, unix.AT_FDCWD, target)
	if err != nil {
		return err
	}
	f.mirrors = append(f.mirrors, m)
	if err := m.update(nil); err != nil {
		return err
	}
	if fspath.Within(workingDir, target) { // else relative paths would lead under the mirror
		return os.Chdir(workingDir)
	}
	return nil
}

func warn(warnings ...string) {
	for _, text := range warnings {
		fmt.Fprintln(stderr, "mknetd: warning:", text)
	}
}
