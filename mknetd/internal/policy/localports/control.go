package jobports

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/fdpass"
)

// A call has three messages of JSON: the job's greeting, a request, and a Reply. A stopped job
// sends no greeting, so it gets no request that it could carry out after the caller has given up.
// A job outlasts an upgrade of mknetd, so the messages may only gain fields.

const (
	messageTime = 4 * time.Second
	acceptPause = 10 * time.Millisecond
)

// Action is the kind of a request.
type Action string

// The actions.
const (
	List   Action = "list"
	Open   Action = "open"
	Revoke Action = "revoke"
)

type request struct {
	Action Action         `json:"action"`
	Ports  api.LocalPorts `json:"ports"`
}

// Reply is the result of an action.
type Reply struct {
	Changed api.LocalPorts `json:"changed"`
	Now     api.LocalPorts `json:"now"`
	Refusal string         `json:"refusal,omitempty"`
}

// address is abstract, so it ends with the job, and exists only in the host's network namespace.
// No confined command can reach it. Other users of the host can, so both sides check their peer.
func address(g endpoint.Generation) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: "@mknet/ports/" + g.String()}
}

// isOwnUser admits only root, as whom both mknetd and the job run.
func isOwnUser(conn *net.UnixConn) bool {
	var peer *unix.Ucred
	err := fdpass.Control(conn, func(fd int) (err error) {
		peer, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		return err
	})
	return err == nil && int(peer.Uid) == os.Geteuid()
}

// Listen takes requests for the job's endpoint until Close, one at a time.
func (j *Job) Listen(g endpoint.Generation) (err error) {
	j.control, err = net.ListenUnix("unix", address(g))
	if err != nil {
		return err
	}
	j.server.Go(func() {
		for {
			conn, err := j.control.AcceptUnix()
			switch {
			case err == nil:
				_ = j.answer(conn) // the caller reports a broken call
			case errors.Is(err, net.ErrClosed):
				return
			default:
				time.Sleep(acceptPause) // no descriptor is free
			}
		}
	})
	return nil
}

func (j *Job) answer(conn *net.UnixConn) error {
	defer conn.Close()
	if !isOwnUser(conn) {
		return os.ErrPermission
	}
	var req request
	if err := exchange(conn, struct{}{}, &req); err != nil {
		return err
	}
	changed, err := j.do(req)
	reply := Reply{Changed: changed.Text(), Now: j.list()}
	if err != nil {
		reply = Reply{Refusal: err.Error()}
	}
	return exchange(conn, reply, nil)
}

func (j *Job) do(req request) (changed Set, _ error) {
	s, err := Parse(req.Ports)
	if err != nil {
		return changed, err
	}
	switch req.Action {
	case List:
		return changed, nil
	case Revoke:
		return s, j.revoke(s)
	case Open:
		if err := j.checkRoom(s); err != nil {
			return changed, err
		}
		return j.open(s)
	}
	return changed, fmt.Errorf("the job's release does not know the action %q", req.Action)
}

// exchange sends a message and then reads one. Each may be nil.
func exchange(conn net.Conn, send, receive any) error {
	err := conn.SetDeadline(time.Now().Add(messageTime))
	if err == nil && send != nil {
		err = json.NewEncoder(conn).Encode(send)
	}
	if err == nil && receive != nil {
		err = json.NewDecoder(conn).Decode(receive)
	}
	return err
}

// Follow makes the job of an endpoint relay exactly these ports, and returns the ports that it had before.
func Follow(ep endpoint.Endpoint, ports api.LocalPorts) (before api.LocalPorts, _ error) {
	reply, err := Call(ep, List, api.LocalPorts{})
	if err != nil {
		return before, err
	}
	have, errHave := Parse(reply.Now)
	want, errWant := Parse(ports)
	if err := errors.Join(errHave, errWant); err != nil {
		return reply.Now, err
	}
	if gone := have.Without(want).Text(); !IsEmpty(gone) {
		_, err = Call(ep, Revoke, gone)
	}
	if more := want.Without(have).Text(); err == nil && !IsEmpty(more) {
		_, err = Call(ep, Open, more)
	}
	return reply.Now, err
}

// Call asks the job of an endpoint. The error is UNSUPPORTED if no job takes requests for it.
func Call(ep endpoint.Endpoint, action Action, ports api.LocalPorts) (reply Reply, _ error) {
	noJob := api.Errorf(api.Unsupported, "endpoint %s: ports of localhost can change only in a running job of "+
		"mknetd run or child run, from a release after 0.5. Start an older job again, with its ports", ep.Attachment)
	conn, err := net.DialUnix("unix", nil, address(ep.Generation))
	if errors.Is(err, unix.ECONNREFUSED) {
		return reply, noJob
	} else if err != nil {
		return reply, api.Retryablef(api.Unavailable, "endpoint %s: call its job: %v", ep.Attachment, err)
	}
	defer conn.Close()
	if !isOwnUser(conn) {
		return reply, noJob
	}
	if err := exchange(conn, nil, &struct{}{}); err != nil {
		return reply, api.Retryablef(api.Unavailable,
			"endpoint %s: its job does not answer. If you have stopped it with Ctrl-Z, continue it first", ep.Attachment)
	}
	if err := exchange(conn, request{action, ports}, &reply); err != nil {
		return reply, api.Retryablef(api.Unavailable,
			"endpoint %s: its job has not replied, so check its ports with mknetd policy show: %v", ep.Attachment, err)
	}
	if reply.Refusal != "" {
		return reply, api.Errorf(api.FailedPrecondition, "%s", reply.Refusal)
	}
	return reply, nil
}
