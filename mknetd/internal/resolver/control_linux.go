package resolver

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"mknet/spec/fdpass"
)

// Requests on the control socket are one byte. Later builds must keep them.
const (
	askProblems = 'p'
	askSockets  = 's'
)

const controlTime = 10 * time.Second

// ControlSocket returns the path of the resolver's socket, which lies beside mknetd's.
func ControlSocket(daemonSocket string) string { return daemonSocket + ".names" }

func call(control string, request byte) (*net.UnixConn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: control})
	if err != nil {
		return nil, err
	}
	if err = conn.SetDeadline(time.Now().Add(controlTime)); err == nil {
		_, err = conn.Write([]byte{request})
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// Problems returns the recent problems of the running resolver, or an error if none answers.
func Problems(control string) (list []Problem, err error) {
	conn, err := call(control, askProblems)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	err = json.NewDecoder(conn).Decode(&list)
	return list, err
}

// borrow gets the sockets of a running resolver.
func borrow(control string) (*sockets, error) {
	conn, err := call(control, askSockets)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	rights := make([]byte, fdpass.Room(4))
	_, size, _, _, err := conn.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil {
		return nil, err
	}
	files, err := fdpass.Received(rights[:size], "socket")
	if err != nil {
		return nil, err
	}
	return socketsOf(files)
}

// serveControl answers until the listener is closed. Only root can connect.
func (p *parent) serveControl(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			time.Sleep(checkInterval)
			continue
		}
		var request [1]byte
		if conn.SetDeadline(time.Now().Add(controlTime)) == nil {
			_, _ = io.ReadFull(conn, request[:]) // without one, there is no reply
		}
		switch request[0] {
		case askProblems:
			_ = json.NewEncoder(conn).Encode(p.problems.list()) // the caller sees the error
		case askSockets:
			if _, err := fdpass.Send(conn.(*net.UnixConn), request[:], p.sockets.files()...); err == nil {
				p.superseded.Store(true)
				p.Log.Info("a new resolver has taken over, you can stop this one")
			}
		}
		conn.Close()
	}
}
