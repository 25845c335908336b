package compat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// stopLimit is longer than any release takes to stop.
const stopLimit = time.Minute

// StopDaemon stops the mknetd on this socket, if one runs, and waits for its end.
func StopDaemon(ctx context.Context, socket string) error {
	pid, err := serverOf(ctx, socket)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
		return nil
	}
	if err != nil {
		return err
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("the mknetd on %s is not process %d here: stop it yourself (%w)", socket, pid, err)
	}
	defer unix.Close(fd)
	if err := unix.PidfdSendSignal(fd, unix.SIGTERM, nil, 0); err != nil {
		return fmt.Errorf("stop process %d: %w", pid, err)
	}
	for begun := time.Now(); time.Since(begun) < stopLimit; {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 1000); n > 0 { // readable: it has ended
			return nil
		}
	}
	return fmt.Errorf("process %d did not end within %s", pid, stopLimit)
}

// serverOf returns the process that answers on the socket. SO_PEERCRED would name the one
// that made the socket, and release 0.1 passed its socket from process to process.
func serverOf(ctx context.Context, socket string) (int, error) {
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1) })
		return cmp.Or(failed, err)
	}}
	conn, err := dialer.DialContext(ctx, "unix", socket)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(stopLimit)) // fails only if the connection is closed
	if _, err := fmt.Fprint(conn, "GET /v1/daemon/health HTTP/1.0\r\n\r\n"); err != nil {
		return 0, err
	}
	const ok = "HTTP/1.0 200"
	reply, control := make([]byte, len(ok)), make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	_, n, _, _, err := conn.(*net.UnixConn).ReadMsgUnix(reply, control)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) == 0 || string(reply) != ok {
		return 0, fmt.Errorf("the program on %s does not answer like mknetd", socket)
	}
	sender, err := unix.ParseUnixCredentials(&messages[0])
	if err != nil {
		return 0, err
	}
	return int(sender.Pid), nil
}
