package sandbox

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

// openWayToWorkingDir lets a child find its working directory below a closed one, such as /root. A local command
// inherits its directory, but a child needs the path. So an empty tmpfs covers the closed directory. It shows only
// the tree that a local command could reach by "..".
func (f *files) openWayToWorkingDir() error {
	var closed, reachable string
	for dir := f.command.Strict.WorkingDir; filepath.Dir(dir) != "/"; dir = filepath.Dir(dir) {
		if mayPass(filepath.Dir(dir), f.command.User) {
			continue
		}
		if closed == "" {
			reachable = dir
		}
		closed = filepath.Dir(dir)
	}
	if closed == "" {
		return nil
	}
	tree, err := cloneTree(reachable, unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", closed, "tmpfs", unix.MS_NOSUID, "mode=755"); err != nil {
		return fmt.Errorf("cover %q: %w", closed, err)
	}
	if err := os.MkdirAll(reachable, 0o755); err != nil {
		return err
	}
	isCovered := func(path string) bool { return fspath.Within(path, closed) && !fspath.Within(path, reachable) }
	if slices.ContainsFunc(f.command.Strict.Writable, isCovered) {
		return fmt.Errorf("--allow-write: user %d may not enter %q\n  -> name another user with --user",
			f.command.User.Uid, closed)
	}
	return attach(tree, reachable)
}

// mayPass judges by the mode alone, as the child's kernel does.
func mayPass(dir string, user syscall.Credential) bool {
	var st unix.Stat_t
	switch {
	case unix.Stat(dir, &st) != nil: // such as a home on NFS, which refuses only root
		return true
	case st.Uid == user.Uid:
		return st.Mode&unix.S_IXUSR != 0
	case st.Gid == user.Gid || slices.Contains(user.Groups, st.Gid):
		return st.Mode&unix.S_IXGRP != 0
	}
	return st.Mode&unix.S_IXOTH != 0
}
