package localports

import (
	"encoding/json"
	"errors"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/unixfd"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// A call has three messages of JSON: the job's greeting, a request, and a Reply. A stopped job
// sends no greeting, so it gets no request that it could carry out after the caller has given up.
// A job outlasts an upgrade of mknetd, so the messages may only gain fields.

const messageTime = 4 * time.Second

// Action is the kind of a request.
type Action string

// The actions.
const (
	List   Action = "list"
	Open   Action = "open"
	Revoke Action = "revoke"
)

// Request is the second message of a call.
type Request struct {
	Action Action         `json:"action"`
	Ports  api.LocalPorts `json:"ports"`
}

// Reply is the result of an action.
type Reply struct {
	Changed api.LocalPorts `json:"changed"`
	Now     api.LocalPorts `json:"now"`
	Refusal string         `json:"refusal,omitempty"`
}

// Address is abstract, so it ends with the job, and exists only in the host's network namespace.
// No confined command can reach it. Other users of the host can, so both sides check their peer.
func Address(g endpoint.Generation) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: "@mknet/ports/" + g.String()}
}

// IsOwnUser admits only root, because both mknetd and the job run as root.
func IsOwnUser(conn *net.UnixConn) bool {
	peer, err := unixfd.Peer(conn)
	return err == nil && int(peer.Uid) == os.Geteuid()
}

// Exchange sends a message and then reads one. Each may be nil.
func Exchange(conn net.Conn, send, receive any) error {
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
	noJob := api.Errorf(api.Unsupported, "endpoint %s: ports of localhost can change only in a running job",
		ep.Attachment)
	conn, err := net.DialUnix("unix", nil, Address(ep.Generation))
	if errors.Is(err, unix.ECONNREFUSED) {
		return reply, noJob
	} else if err != nil {
		return reply, api.Retryablef(api.Unavailable, "endpoint %s: call its job: %v", ep.Attachment, err)
	}
	defer conn.Close()
	if !IsOwnUser(conn) {
		return reply, noJob
	}
	if err := Exchange(conn, nil, &struct{}{}); err != nil {
		return reply, api.Retryablef(api.Unavailable,
			"endpoint %s: its job does not answer. If you have stopped it with Ctrl-Z, continue it first", ep.Attachment)
	}
	if err := Exchange(conn, Request{action, ports}, &reply); err != nil {
		return reply, api.Retryablef(api.Unavailable,
			"endpoint %s: its job has not replied, so check its ports: %v", ep.Attachment, err)
	}
	if reply.Refusal != "" {
		return reply, api.Errorf(api.FailedPrecondition, "%s", reply.Refusal)
	}
	return reply, nil
}
