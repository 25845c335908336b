package calls

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/internal/linux/privdir"
)

// Socket is where dockerd looks for the driver "mknet". The first mknetd of a host gets it.
//
// It is a link to realSocket. When dockerd looks for volume drivers, it calls each socket of this directory, and
// waits 15 s for a dead one. It skips links there, but follows them if it looks for a name (moby, pkg/plugins:
// Scan and Plugin). So not even a killed mknetd delays those who do not use it.
const Socket = "/run/docker/plugins/mknet.sock"

const realSocket = "/run/docker/plugins/mknet.d/driver"

// listener can stop without cutting a caller off.
type listener struct{ *privdir.Socket }

// Listen returns EADDRINUSE if another mknetd serves Socket.
func Listen(ctx context.Context) (listener, error) {
	socket, err := privdir.NewSocket(func() (*net.UnixListener, error) {
		if err := os.MkdirAll(filepath.Dir(realSocket), 0o700); err != nil {
			return nil, err
		}
		return privdir.Listen(ctx, realSocket)
	})
	if err != nil {
		return listener{}, err
	}
	if err := linkSocket(ctx); err != nil {
		return listener{}, errors.Join(err, socket.Close())
	}
	return listener{socket}, nil
}

// Paths are the files that RestoreSocket makes.
func Paths() []string { return []string{Socket, realSocket} }

func linkSocket(ctx context.Context) error {
	if target, _ := os.Readlink(Socket); target == realSocket {
		return nil
	}
	old, err := privdir.Listen(ctx, Socket) // removes another program's socket, unless that still runs
	if err != nil {
		return err
	}
	if err := old.Close(); err != nil {
		return err
	}
	return os.Symlink(realSocket, Socket)
}

// Refuse turns new callers away. Accept then returns those that have connected already, and fails.
func (l listener) Refuse() error {
	errs := []error{l.Unlink()}
	for _, path := range []string{Socket, filepath.Dir(realSocket)} {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	shut := fdpass.Control(l.Listener(), func(fd int) error { return unix.Shutdown(fd, unix.SHUT_RD) })
	return errors.Join(errors.Join(errs...), shut, l.Listener().SetDeadline(time.Now()))
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.AcceptUnix()
	if err == nil {
		return conn, nil
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, err
	}
	var waiting int
	err = fdpass.Control(l.Listener(), func(fd int) (err error) {
		waiting, _, err = unix.Accept4(fd, unix.SOCK_CLOEXEC)
		return err
	})
	if err != nil {
		return nil, net.ErrClosed
	}
	file := os.NewFile(uintptr(waiting), Socket)
	defer file.Close()
	return net.FileConn(file)
}

// Away is the code in the error of a call that has missed mknetd. An engine stores only the text of such an error,
// so the code is part of that text.
const Away = "MKNETD_AWAY"
