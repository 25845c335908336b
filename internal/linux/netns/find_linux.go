package netns

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/uptime"
	"mknet/spec/endpoint"
)

// Find opens the namespace of a record. It tries the recorded path, then all mounted
// namespaces, then the namespaces of all processes. Another namespace may have the path
// or inode now, but never the cookie.
func Find(ctx context.Context, want endpoint.Namespace) (*Namespace, error) {
	boot, err := uptime.BootID()
	if err != nil {
		return nil, err
	}
	if want.BootID != boot {
		return nil, fmt.Errorf("namespace %s of an earlier boot: %w", want.Path, ErrGone)
	}
	if n, err := match(want.Path, want); n != nil || err != nil {
		return n, err
	}
	mounted, err := mountedAt(want.Inode)
	if err != nil {
		return nil, err
	}
	for _, path := range mounted {
		if n, err := match(path, want); n != nil || err != nil {
			return n, err
		}
	}
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	for _, p := range processes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if p.Name()[0] < '0' || p.Name()[0] > '9' {
			continue
		}
		// If mknetd runs in its own mount namespace, it finds the recorded path through
		// other processes.
		for _, path := range []string{"/ns/net", "/root" + want.Path} {
			path = "/proc/" + p.Name() + path
			var st unix.Stat_t
			if unix.Stat(path, &st) != nil || st.Ino != want.Inode || st.Dev != want.Device {
				continue // another namespace, or the process has ended
			}
			if n, err := match(path, want); n != nil || err != nil {
				return n, err
			}
		}
	}
	return nil, fmt.Errorf("namespace %s (net:[%d]): %w", want.Path, want.Inode, ErrGone)
}

// match opens path if it is the wanted namespace, else it returns nil.
func match(path string, want endpoint.Namespace) (*Namespace, error) {
	if path == "" {
		return nil, nil
	}
	n, err := Open(path)
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, ErrNotNamespace), errors.Is(err, ErrHostNamespace),
		errors.Is(err, unix.ESRCH): // the process behind the path has ended
		return nil, nil
	case err != nil:
		return nil, err
	}
	if !n.id.Same(want) {
		return nil, n.Close()
	}
	n.id.Owned = want.Owned
	return n, nil
}

// mountedAt returns the paths where the namespace is mounted. The mount's root field is
// "net:[INODE]" (proc_pid_mountinfo(5)).
func mountedAt(inode uint64) ([]string, error) {
	mounts, err := os.ReadFile("/proc/thread-self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("list mounts: %w", err)
	}
	root := fmt.Sprintf("net:[%d]", inode)
	var paths []string
	for line := range strings.Lines(string(mounts)) {
		if fields := strings.Fields(line); len(fields) > 4 && fields[3] == root {
			// The kernel escapes white space and backslashes, for example \040. Go has
			// the same syntax.
			path, err := strconv.Unquote(`"` + strings.ReplaceAll(fields[4], `"`, `\"`) + `"`)
			if err != nil {
				return nil, fmt.Errorf("mount %s: %w", fields[4], err)
			}
			paths = append(paths, path)
		}
	}
	return paths, nil
}
