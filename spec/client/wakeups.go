package client

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/url"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Wakeups calls f each time a packet waits for a parked child, beginning with the packets that wait now. It goes on
// until ctx ends or f fails. Empty fields of the attachment match all children. If mknetd restarts, a client made
// WithPatience connects again.
func (c *Client) Wakeups(ctx context.Context, of endpoint.Attachment, f func(api.Wakeup) error) error {
	query := url.Values{"network": {of.Network}, "containerID": {of.ContainerID}, "ifName": {of.IfName}}
	r := request{route: "GET /v1/wakeups", query: query}
	for {
		var stream io.ReadCloser
		err := c.repeat(ctx, func() (err error) {
			stream, err = c.openStream(ctx, r)
			return err
		})
		if err != nil {
			return err
		}
		if err := c.readWakeups(r, stream, f); err != nil {
			return err
		}
	}
}

// readWakeups closes the stream. It returns nil if the connection ends.
func (c *Client) readWakeups(r request, stream io.ReadCloser, f func(api.Wakeup) error) error {
	defer stream.Close()
	lines := bufio.NewReader(stream)
	for {
		line, ended := lines.ReadSlice('\n')
		if ended != nil {
			return nil
		}
		var event api.Wakeup
		if err := json.Unmarshal(line, &event); err != nil {
			return c.bad(r, "%s", err)
		}
		if err := f(event); err != nil {
			return err
		}
	}
}

// openStream returns the body of an answer that has no end.
func (c *Client) openStream(ctx context.Context, r request) (io.ReadCloser, error) {
	req, err := c.encode(ctx, r)
	if err != nil {
		return nil, err
	}
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, transportError(ctx, c.addr, r.route, err)
	}
	if resp.StatusCode/100 == 2 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	body, err := readBody(resp, maxReplyBytes)
	if err != nil {
		return nil, transportError(ctx, c.addr, r.route, err)
	}
	return nil, c.decode(r, resp, body, nil)
}
