package plugin

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/containernetworking/cni/pkg/types"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/uptime"
	"mknet/spec/endpoint"
)

// netns is the opened CNI_NETNS. The path may mean another file later.
type netns struct {
	file     *os.File
	dev, ino uint64
}

// openNetns opens CNI_NETNS. It uses O_PATH first, because opening a device or a FIFO may
// have effects. It refuses our own namespace, unless allowOwn is true. The caller closes
// the file.
func openNetns(path string, allowOwn bool) (*netns, error) {
	bad := func(format string, args ...any) error {
		return types.NewError(types.ErrInvalidEnvironmentVariables, fmt.Sprintf("CNI_NETNS %.300q: ", path)+fmt.Sprintf(format, args...), "")
	}
	look, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, bad("open: %v", err)
	}
	defer func() { _ = unix.Close(look) }()
	var fs unix.Statfs_t
	if err := unix.Fstatfs(look, &fs); err != nil {
		return nil, bad("statfs: %v", err)
	}
	if fs.Type != unix.NSFS_MAGIC {
		return nil, bad("is no network namespace")
	}
	fd, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", look), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, bad("open: %v", err)
	}
	var theirs, ours unix.Stat_t
	kind, err := unix.IoctlRetInt(fd, unix.NS_GET_NSTYPE)
	if err == nil {
		err = errors.Join(unix.Fstat(fd, &theirs), unix.Stat("/proc/thread-self/ns/net", &ours))
	}
	switch {
	case err != nil:
		err = bad("identify: %v", err)
	case kind != unix.CLONE_NEWNET:
		err = bad("is a namespace of another kind")
	case !allowOwn && theirs.Dev == ours.Dev && theirs.Ino == ours.Ino:
		err = bad("is the namespace of mk-cni itself; an endpoint needs another one")
	default:
		return &netns{os.NewFile(uintptr(fd), path), theirs.Dev, theirs.Ino}, nil
	}
	_ = unix.Close(fd)
	return nil, err
}

// stillThere fails if the path no longer leads to the opened namespace: the runtime has
// removed it and may send no DEL.
func (n *netns) stillThere() error {
	var now unix.Stat_t
	err := unix.Stat(n.file.Name(), &now)
	if err == nil && (now.Dev != n.dev || now.Ino != n.ino) {
		err = errors.New("the path now leads to another namespace")
	}
	if err == nil {
		return nil
	}
	return types.NewError(types.ErrInvalidEnvironmentVariables, fmt.Sprintf("CNI_NETNS %.300q: was removed while the ADD was at work: %v", n.file.Name(), err), "")
}

// close may be called on nil.
func (n *netns) close() {
	if n != nil {
		_ = n.file.Close()
	}
}

// passed is the descriptor to send with a request. It is nil if there is no namespace, and
// over TCP, because mknetd then opens the path.
func (c *call) passed(n *netns) *os.File {
	if n == nil || c.conf.Daemon.Network != "unix" {
		return nil
	}
	return n.file
}

// moment is the current time since boot, which a change of the wall clock does not affect.
func (c *call) moment() endpoint.Moment {
	return endpoint.Moment{BootID: c.bootID, SinceBoot: uptime.SinceBoot()}
}

func isErrno(err error) bool {
	var e syscall.Errno
	return errors.As(err, &e)
}
