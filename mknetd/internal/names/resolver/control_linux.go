package resolver

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/mknetd/internal/names/targets"
)

// Requests on the control socket are one byte. Later builds must keep them.
const (
	askProblems = 'p'
	askSockets  = 's'
	askSockets6 = '6'
	askCounts   = 'c'
	askOrigin   = 'o'
	askNothing  = 'n'
	askRelay    = 'r'
	askLookups  = 'l'
)

const controlTime = 10 * time.Second

func call(control string, request byte, limit time.Duration) (*net.UnixConn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: control})
	if err != nil {
		return nil, err
	}
	if err = conn.SetDeadline(time.Now().Add(limit)); err == nil {
		_, err = conn.Write([]byte{request})
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

func query(control string, request byte, limit time.Duration, reply any) error {
	conn, err := call(control, request, limit)
	if err != nil {
		return err
	}
	defer conn.Close()
	return json.NewDecoder(conn).Decode(reply)
}

// Problems returns the present problems of the running resolver, or an error if none answers.
func Problems(control string) (list []Problem, err error) {
	err = query(control, askProblems, controlTime, &list)
	return list, err
}

// Follow returns when the resolver has adapted its addresses to a changed policy, or after a
// short time. Without this call it does so within reportInterval.
func Follow(control string) {
	_ = query(control, askProblems, reportInterval, new([]Problem)) // its worker restores before each report
}

// AwaitRelay returns when the resolver has started the HTTP relay, or after a short time. Without
// this call it does so within checkInterval.
func AwaitRelay(control string) {
	_ = query(control, askRelay, 2*checkInterval, new(any)) // the resolver only hangs up
}

// LookUpSite asks the running resolver about the target of a request to the company's proxy.
func LookUpSite(control, host string) (targets.Site, error) {
	files, err := receive(control, askLookups)
	if err != nil || len(files) != 1 {
		return targets.Site{}, errors.Join(errors.New("the DNS proxy does not answer"), err, fdpass.CloseAll(files))
	}
	socket, err := targets.Socket(files[0])
	if err != nil {
		return targets.Site{}, err
	}
	defer socket.Close()
	return targets.NewCache(socket).LookUp(netip.Addr{}, host)
}

// borrow gets the sockets of a running resolver.
func borrow(control string) (*sockets, error) {
	ipv6, _ := receive(control, askSockets6) // it may have none
	files, err := receive(control, askSockets)
	if err != nil {
		return nil, errors.Join(err, fdpass.CloseAll(ipv6))
	}
	return socketsOf(files, ipv6)
}

func receive(control string, request byte) ([]*os.File, error) {
	conn, err := call(control, request, controlTime)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	_, files, _, err := fdpass.Receive(conn, make([]byte, 1), 4, "socket")
	return files, err
}

// listenControl answers on the control socket, and closes the earlier listener.
func (p *parent) listenControl() error {
	listener, err := net.FileListener(p.sockets.control)
	if err != nil {
		return err
	}
	if p.control != nil {
		_ = p.control.Close() // its file is gone
	}
	p.control = listener
	p.helpers.Go(func() { p.serveControl(listener) })
	return nil
}

// restoreControl makes the control socket again if another program has removed its file. Without that file, mknetd
// takes the resolver for dead, and ends the redirect.
func (p *parent) restoreControl() {
	if _, err := os.Lstat(p.Control); !errors.Is(err, os.ErrNotExist) || p.superseded.Load() {
		return
	}
	fd, err := bindControl(p.Control)
	if err == nil { // the number stays, because serveControl hands it over
		err = fdpass.Control(p.sockets.control, func(old int) error { return unix.Dup3(fd, old, unix.O_CLOEXEC) })
	}
	_ = unix.Close(fd) // a copy stays open
	if err == nil {
		err = p.listenControl()
	}
	if err != nil {
		p.status.warn(Problem{Kind: Unusable, Text: "mknetd cannot reach the DNS proxy: " + err.Error()})
	}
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
			p.status.refresh()
			_ = json.NewEncoder(conn).Encode(p.status.problems()) // the caller sees the error
		case askRelay:
			p.awaitCheck()
		case askOrigin:
			_ = json.NewEncoder(conn).Encode(p.Origin)
		case askCounts:
			_ = json.NewEncoder(conn).Encode(p.status.counts())
		case askLookups:
			rights := unix.UnixRights(p.sockets.lookups[1])
			_, _, _ = conn.(*net.UnixConn).WriteMsgUnix(request[:], rights, nil) // the caller sees the error
		case askSockets6:
			if fds := p.ipv6.Load(); fds != nil {
				_, _, _ = conn.(*net.UnixConn).WriteMsgUnix(request[:], unix.UnixRights(*fds...), nil) // else the caller binds later
			}
		case askSockets:
			if _, _, err := conn.(*net.UnixConn).WriteMsgUnix(request[:], unix.UnixRights(p.sockets.descriptors()...), nil); err == nil {
				p.superseded.Store(true)
				p.Log.Info("a new DNS proxy has taken over, you can stop this one")
			}
		}
		conn.Close()
	}
}
