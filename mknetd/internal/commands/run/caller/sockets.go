package caller

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
)

// As calls f so that a user owns the sockets that f makes. f must open no file, because the
// thread keeps most of root's rights.
func As(user *syscall.Credential, f func() error) (err error) {
	var groups []int
	for _, id := range user.Groups {
		groups = append(groups, int(id))
	}
	netns.Pinned(func() {
		var own []int
		own, err = unix.Getgroups()
		if err != nil {
			return
		}
		defer func() { err = errors.Join(err, setOwner(os.Geteuid(), os.Getegid(), own)) }()
		err = setOwner(int(user.Uid), int(user.Gid), groups)
		if err != nil {
			return
		}
		err = f()
	})
	return err
}

func setOwner(uid, gid int, groups []int) error {
	err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid))
	if now, _ := unix.SetfsuidRetUid(-1); err == nil && now != uid { // setfsuid(2) reports no error
		err = unix.EPERM
	}
	return os.NewSyscallError(fmt.Sprint("make sockets for user ", uid), err)
}
