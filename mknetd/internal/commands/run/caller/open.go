package caller

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/text/lazyre"
)

// newFileMode is that of a shell's redirection. The umask takes its bits away.
const newFileMode = 0o666

var (
	// ownDescriptor matches what <(...) gives in bash and zsh.
	ownDescriptor = lazyre.New(`^/(?:dev|proc/self)/fd/(\d+)$`)
	anyDescriptor = lazyre.New(`^/((dev|proc/\w+)/fd/\d+|dev/std(in|out|err))$`)
)

// IsDescriptor reports whether a path names an open file of a process.
func IsDescriptor(path string) bool { return anyDescriptor.MatchString(path) }

// Writes reports whether a flag of open(2) can change a file.
func Writes(flag int) bool { return flag&(os.O_WRONLY|os.O_RDWR|os.O_CREATE|os.O_TRUNC) != 0 }

// Open opens a file that the caller has named. For an ordinary user, the user's process does that.
func (c *Caller) Open(path string, flag int) (*os.File, error) {
	if c.opener != nil {
		return c.opener.open(path, flag)
	}
	if match := ownDescriptor().FindStringSubmatch(path); match != nil {
		number, _ := strconv.Atoi(match[1]) // a huge one is not in Files
		if number > unix.Stderr && c.Files[number] == nil {
			return nil, fmt.Errorf("open %s: %w (sudo closes descriptors, so start mknetd run without it)", path, unix.ENOENT)
		}
	}
	if Writes(flag) && !IsDescriptor(path) {
		return openByRootsLinks(path, flag)
	}
	return os.OpenFile(path, flag, newFileMode)
}

// openByRootsLinks follows no other user's symbolic link. An earlier command may have left one that
// leads to root's files.
func openByRootsLinks(path string, flag int) (*os.File, error) {
	resolution, err := fspath.Resolve(path)
	if err != nil {
		return nil, err
	}
	for _, step := range resolution.Steps {
		if step.IsLink && step.Owner != 0 {
			return nil, fmt.Errorf("root does not write through %q, a symbolic link of user %d", step.Path, step.Owner)
		}
	}
	how := unix.OpenHow{Flags: uint64(flag | unix.O_CLOEXEC), Resolve: unix.RESOLVE_NO_SYMLINKS}
	if flag&os.O_CREATE != 0 {
		how.Mode = newFileMode
	}
	fd, err := unix.Openat2(unix.AT_FDCWD, resolution.End, &how)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// WorkerName is argv[0] of the process of OpenAs, which must call Work.
const WorkerName = "mknetd-open"

// OpenAs lets a new process of a user open a file. A thread of root with that user's fsuid would
// not do, because sysctls and devices also look at the effective user and at capabilities.
func OpenAs(user syscall.Credential, path string, flag int) (*os.File, error) {
	ours, theirs, err := openerPair()
	if err != nil {
		return nil, err
	}
	opener, err := newRemoteOpener(ours)
	if err != nil {
		return nil, errors.Join(err, theirs.Close())
	}
	worker := exec.Cmd{
		Path:        "/proc/self/exe",
		Args:        []string{WorkerName},
		Env:         []string{},
		Stdin:       theirs,
		SysProcAttr: &syscall.SysProcAttr{Credential: &user},
	}
	err = worker.Start()
	theirs.Close()
	if err != nil {
		_ = opener.conn.Close() // nothing was written
		return nil, fmt.Errorf("open %s as user %d: %w", path, user.Uid, err)
	}
	file, err := opener.open(path, flag)
	_ = opener.conn.Close() // ends the worker
	_ = worker.Wait()       // its reply counts
	return file, err
}

// Work serves OpenAs.
func Work() error { return serveOpens(os.Stdin) }
