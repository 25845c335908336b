package resolver

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
)

// PIDOf returns the process ID of the running resolver, or 0 if that is outside our PID namespace. It takes the
// sender of a reply, because SO_PEERCRED would name the socket's first owner, also after a takeover.
func PIDOf(control string) (int, error) {
	dialer := net.Dialer{Control: fdpass.Prepare(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PASSCRED, 1)
	})}
	conn, err := dialer.Dial("unix", control)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(controlTime)); err != nil {
		return 0, err
	}
	if _, err := conn.Write([]byte{askOrigin}); err != nil {
		return 0, err
	}
	ancillary := make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	if _, _, _, _, err := conn.(*net.UnixConn).ReadMsgUnix(make([]byte, 1), ancillary); err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(ancillary)
	if err != nil || len(messages) != 1 {
		return 0, errors.Join(errors.New("the DNS proxy's reply names no sender"), err)
	}
	sender, err := unix.ParseUnixCredentials(&messages[0])
	if err != nil {
		return 0, err
	}
	return int(sender.Pid), nil
}
