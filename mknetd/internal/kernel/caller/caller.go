// Package caller stands for the user who has typed `mknetd run`, which needs root.
//
// If an ordinary user types it, that process starts it again through sudo, and stays in front
// (sudo.go). sudo drops variables and descriptors, and logs its arguments. So root's process
// fetches all three from the user's process, over a socket that only serves root
// (handover.go).
package caller

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/enclosure"
	"mknet/mknetd/internal/kernel/netns"
)

// Caller has what the command inherits.
type Caller struct {
	Args  []string
	Env   enclosure.Environment
	Files map[int]*os.File    // descriptors above 2, by the caller's numbers
	User  *syscall.Credential // nil if root has started this process, or the user has typed sudo

	OpenFiles *unix.Rlimit // set with User, because sudo gives this process the limit of root
}

// Self is the caller if this process was started as root.
func Self(args []string) (*Caller, error) {
	files, err := enclosure.Inherited()
	return &Caller{Args: args, Env: os.Environ(), Files: files}, err
}

// Open opens a file that the caller has named, with a user's rights as for As.
func (c *Caller) Open(user *syscall.Credential, path string, flag int) (f *os.File, err error) {
	ours := path
	for _, dir := range []string{"/dev/fd/", "/proc/self/fd/"} { // for <(...) in bash and zsh
		name, ok := strings.CutPrefix(path, dir)
		if number, err := strconv.Atoi(name); ok && err == nil && number > unix.Stderr {
			if c.Files[number] == nil {
				return nil, fmt.Errorf("open %s: %w (sudo closes descriptors, so start mknetd run without it)", path, unix.ENOENT)
			}
			ours = fmt.Sprint(dir, c.Files[number].Fd())
		}
	}
	if user == nil && flag&os.O_CREATE != 0 && !strings.HasPrefix(path, "/dev/") && !strings.HasPrefix(path, "/proc/") {
		flag |= unix.O_NOFOLLOW // an earlier command may have left a link to one of root's files
	}
	err = As(user, func() error {
		f, err = os.OpenFile(ours, flag, 0o666)
		return err
	})
	if failed, ok := errors.AsType[*os.PathError](err); ok {
		failed.Path = path
	}
	return f, err
}

// As calls f with a user's rights to files, or with our own for nil. That user owns the files and
// sockets that f makes. The rights belong to the thread, so other goroutines do not get them.
func As(user *syscall.Credential, f func() error) (err error) {
	if user == nil {
		return f()
	}
	var groups []int
	for _, id := range user.Groups {
		groups = append(groups, int(id))
	}
	netns.Pinned(func() {
		var own []int
		if own, err = unix.Getgroups(); err != nil {
			return
		}
		if err = setFileRights(int(user.Uid), int(user.Gid), groups); err == nil {
			err = f()
		}
		err = errors.Join(err, setFileRights(os.Geteuid(), os.Getegid(), own))
	})
	return err
}

func setFileRights(uid, gid int, groups []int) error {
	err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid))
	if now, _ := unix.SetfsuidRetUid(-1); err == nil && now != uid { // setfsuid(2) reports no error
		err = unix.EPERM
	}
	return os.NewSyscallError(fmt.Sprint("act as user ", uid), err)
}
