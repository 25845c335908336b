package jobports

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"mknet/mknetd/internal/policy/localports"
	"mknet/spec/endpoint"
)

const acceptPause = 10 * time.Millisecond

// Listen takes requests for the job's endpoint until Close, one at a time.
func (j *Job) Listen(g endpoint.Generation) (err error) {
	j.control, err = net.ListenUnix("unix", localports.Address(g))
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
	if !localports.IsOwnUser(conn) {
		return os.ErrPermission
	}
	var req localports.Request
	if err := localports.Exchange(conn, struct{}{}, &req); err != nil {
		return err
	}
	changed, err := j.do(req)
	reply := localports.Reply{Changed: changed.Text(), Now: j.List()}
	if err != nil {
		reply = localports.Reply{Refusal: err.Error()}
	}
	return localports.Exchange(conn, reply, nil)
}

func (j *Job) do(req localports.Request) (changed localports.Set, _ error) {
	s, err := localports.Parse(req.Ports)
	if err != nil {
		return changed, err
	}
	switch req.Action {
	case localports.List:
		return changed, nil
	case localports.Revoke:
		return s, j.revoke(s)
	case localports.Open:
		if err := j.checkRoom(s); err != nil {
			return changed, err
		}
		return j.open(s)
	}
	return changed, fmt.Errorf("the job's release does not know the action %q", req.Action)
}
