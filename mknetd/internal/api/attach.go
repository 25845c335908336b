package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"mknet/internal/crash"
	"mknet/internal/link/watch"
	"mknet/internal/linux/fdpass"
	"mknet/spec/api"
)

var descriptorsSent = crash.New("api.descriptors-sent")

// attach sends the queues instead of an HTTP reply: "101 Switching Protocols", then a
// message with an AttachReply and the descriptors. Then it closes the connection.
func attach(ctx context.Context, p *Parts, c *call, req api.AttachRequest) (any, error) {
	if !c.wantsUpgrade(api.AttachProtocol) {
		return nil, api.Errorf(api.InvalidArgument, "attach answers by descriptor passing: send \"Connection: Upgrade\" and \"Upgrade: %s\"", api.AttachProtocol)
	}
	if c.peer.PID == 0 {
		return nil, api.Errorf(api.FailedPrecondition, "the calling process cannot be identified (it has ended, or lives in another PID namespace): mknetd must know later whether it still runs")
	}
	p.Wakeups.Collect(c.id)
	rep, files, err := p.Shims.Attach(ctx, c.id, req, c.peer)
	if err == nil && (len(files) == 0 || len(files) > api.MaxQueues) {
		err = fmt.Errorf("attach returned %d queues, want 1 to %d", len(files), api.MaxQueues)
	}
	if err != nil {
		return nil, errors.Join(err, fdpass.CloseAll(files))
	}
	p.Wakeups.Deliver(c.id)
	rep.Queues = len(files)
	c.answer = func(w http.ResponseWriter) error {
		err := c.sendQueues(w, rep, files)
		// Close our copies before the caller sees the end: an open queue means that it carries the child.
		return errors.Join(err, fdpass.CloseAll(files), c.conn.Close())
	}
	return nil, nil
}

func (c *call) sendQueues(w http.ResponseWriter, rep api.AttachReply, files []*os.File) error {
	body, err := json.Marshal(rep)
	if err != nil {
		return err
	}
	err = c.upgrade(w, api.AttachProtocol)
	if err == nil {
		var n int
		if n, err = fdpass.Send(c.conn.UnixConn, body, files...); err == nil {
			_, err = c.conn.Write(body[n:])
		}
		descriptorsSent.Here()
	}
	return err
}

// watchEndpoint hands the connection to the engine. It then no longer counts against Limits.Conns.
func watchEndpoint(_ context.Context, p *Parts, c *call) (any, error) {
	if !c.wantsUpgrade(watch.Protocol) {
		return nil, api.Errorf(api.InvalidArgument, "send \"Connection: Upgrade\" and \"Upgrade: %s\"", watch.Protocol)
	}
	keep, err := p.Reports.Watch(c.id, c.peer)
	if err != nil {
		return nil, err
	}
	c.answer = func(w http.ResponseWriter) error {
		if err := c.upgrade(w, watch.Protocol); err != nil {
			return errors.Join(err, c.conn.Close())
		}
		keep(c.conn.UnixConn)
		return nil
	}
	return nil, nil
}

func (c *call) wantsUpgrade(protocol string) bool {
	return c.r.Header.Get("Upgrade") == protocol && strings.EqualFold(c.r.Header.Get("Connection"), "upgrade")
}

// upgrade takes the connection from the HTTP server, and sends status 101.
func (c *call) upgrade(w http.ResponseWriter, protocol string) error {
	if _, _, err := http.NewResponseController(w).Hijack(); err != nil {
		return fmt.Errorf("take the connection over: %w", err)
	}
	if err := c.conn.SetWriteDeadline(time.Now().Add(c.s.limits.Reply)); err != nil {
		return err
	}
	_, err := io.WriteString(c.conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+protocol+"\r\n\r\n")
	return err
}
