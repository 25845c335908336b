package client

// This file has the calls that only release 0.1 documents. See spec/old-releases.md.

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"

	"mknet/spec/api"
)

// Filter selects endpoints.
//
// Deprecated: Use [api.Filter].
type Filter = api.Filter

// BindIn joins an endpoint to a sandbox.
//
// Deprecated: Use [Client.Bind].
func (c *Client) BindIn(ctx context.Context, req api.BindRequest, ns *os.File) (api.BindReply, error) {
	return c.Bind(ctx, req, ns)
}

// Inventory lists the kernel objects of all endpoints. Prefer [Client.Differences].
func (c *Client) Inventory(ctx context.Context) (api.Inventory, error) {
	return ask[api.Inventory](ctx, c, request{route: "GET /v1/inventory", limit: maxSurveyBytes}, nil)
}

// Explain sends a packet and returns its path. Prefer [Client.Trace].
func (c *Client) Explain(ctx context.Context, req api.WayRequest) (api.Explanation, error) {
	q := url.Values{"from": {req.From}, "to": {req.To}, "proto": {req.Protocol}}
	for name, n := range map[string]int{"port": req.Port, "sourcePort": req.SourcePort, "size": req.SizeBytes} {
		if n != 0 {
			q.Set(name, strconv.Itoa(n))
		}
	}
	return ask[api.Explanation](ctx, c, request{route: "GET /v1/explain", query: q, limit: maxSurveyBytes}, nil)
}

// ExplainPolicy returns the policies' verdict on a flow. Prefer [Client.Trace].
func (c *Client) ExplainPolicy(ctx context.Context, req api.ExplainRequest) (api.PolicyExplanation, error) {
	return ask[api.PolicyExplanation](ctx, c, request{route: "POST /v1/policy/explain", body: req}, nil)
}

func eventsRequest(route string, after api.EventsAfter) request {
	r := request{route: route, limit: maxSurveyBytes}
	if after.Instance != "" {
		r.query = url.Values{"instance": {after.Instance}, "after": {strconv.FormatUint(after.Seq, 10)}}
	}
	return r
}

// Events returns the last events of mknetd's log.
func (c *Client) Events(ctx context.Context, after api.EventsAfter) (api.EventList, error) {
	return ask[api.EventList](ctx, c, eventsRequest("GET /v1/events", after), nil)
}

// Follow calls f with past and new events. It returns nil if ctx ends, and ErrUnreachable if
// mknetd ends.
func (c *Client) Follow(ctx context.Context, after api.EventsAfter, f func(api.Event) error) error {
	r := eventsRequest("GET /v1/events/stream", after)
	body, err := c.openBody(ctx, r)
	if err == nil {
		defer body.Close()
		lines := bufio.NewScanner(body)
		lines.Buffer(nil, maxReplyBytes)
		for lines.Scan() && lines.Err() == nil { // after an error, the line may be incomplete
			var ev api.Event
			if err := json.Unmarshal(lines.Bytes(), &ev); err != nil {
				return c.bad(r, "%s", err)
			}
			if err := f(ev); err != nil {
				return err
			}
		}
		err = transportError(ctx, c.addr, r.route, cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Metrics returns mknetd's metrics in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) ([]byte, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	body, err := c.openBody(ctx, request{route: "GET /metrics"})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(http.MaxBytesReader(nil, body, maxSurveyBytes))
}

// openBody returns a reply that is not one JSON object. The caller closes it.
func (c *Client) openBody(ctx context.Context, r request) (io.ReadCloser, error) {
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
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxReplyBytes)) // decode reports an incomplete one
	return nil, c.decode(r, resp, body, nil)
}
