package resolver

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/mknetd/internal/config"
)

// Origin is the program and the configuration with which a resolver has started.
type Origin struct {
	Version string        `json:"version"`
	Source  config.Source `json:"source"`
	PID     int           `json:"-"` // set by OriginOf; 0 if the process is outside the caller's PID namespace
}

// OriginOf asks the running resolver. The PID is that of the reply's sender, because several resolvers can share the
// socket, and SO_PEERCRED names only the first.
func OriginOf(control string) (o Origin, _ error) {
	dialer := net.Dialer{Control: fdpass.Prepare(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PASSCRED, 1)
	})}
	conn, err := dialer.Dial("unix", control)
	if err != nil {
		return o, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(controlTime)); err != nil {
		return o, err
	}
	if _, err := conn.Write([]byte{askOrigin}); err != nil {
		return o, err
	}
	first := make([]byte, 1)
	o.PID, err = readWithSender(conn.(*net.UnixConn), first)
	if err != nil {
		return o, err
	}
	err = json.NewDecoder(io.MultiReader(bytes.NewReader(first), conn)).Decode(&o)
	return o, err
}

// readWithSender reads from a socket that has SO_PASSCRED.
func readWithSender(conn *net.UnixConn, data []byte) (pid int, _ error) {
	ancillary := make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	_, size, _, _, err := conn.ReadMsgUnix(data, ancillary)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(ancillary[:size])
	if err != nil || len(messages) != 1 {
		return 0, errors.Join(errors.New("the DNS proxy's reply names no sender"), err)
	}
	sender, err := unix.ParseUnixCredentials(&messages[0])
	if err != nil {
		return 0, err
	}
	return int(sender.Pid), nil
}
