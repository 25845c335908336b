package api

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"mknet/mknetd/internal/optional/legacy/compat"
	"mknet/spec/api"
)

// deprecatedRoutes are those of release 0.1 that openapi.yaml leaves out.
var deprecatedRoutes = []route{
	{pattern: "GET /v1/inventory", kind: survey, status: http.StatusOK, remote: true, do: inventory},
	{pattern: "GET /v1/explain", kind: trace, status: http.StatusOK, query: []string{"from", "to", "proto", "port", "sourcePort", "size"}, do: explain},
	{
		pattern: "POST /v1/policy/explain", kind: survey, status: http.StatusOK,
		body: wantsBody, remote: true, quiet: true, do: with(explainPolicy),
	},
	{pattern: "GET /v1/events", kind: read, status: http.StatusOK, remote: true, query: []string{"instance", "after"}, do: listEvents},
	{pattern: "GET /v1/events/stream", status: http.StatusOK, remote: true, query: []string{"instance", "after"}, do: followEvents},
}

// number reads an optional query parameter.
func (c *call) number(name string, bits int) (uint64, error) {
	n, err := strconv.ParseUint(cmp.Or(c.query.Get(name), "0"), 10, bits)
	if err != nil {
		return 0, api.Errorf(api.InvalidArgument, "%s %.64q: must be a number from 0 to %d", name, c.query.Get(name), uint64(1)<<bits-1)
	}
	return n, nil
}

func explain(ctx context.Context, p *Parts, c *call) (any, error) {
	req := api.WayRequest{From: c.query.Get("from"), To: c.query.Get("to"), Protocol: c.query.Get("proto")}
	for name, field := range map[string]*int{"port": &req.Port, "sourcePort": &req.SourcePort, "size": &req.SizeBytes} {
		n, err := c.number(name, 16)
		if err != nil {
			return nil, err
		}
		*field = int(n)
	}
	return compat.Explain(ctx, p.Compat, req)
}

func (c *call) eventsAfter() (after api.EventsAfter, err error) {
	after.Instance = c.query.Get("instance")
	if after.Seq, err = c.number("after", 64); after.Seq > 0 && after.Instance == "" {
		err = api.Errorf(api.InvalidArgument, "after %d: needs the instance that numbered the event", after.Seq)
	}
	return after, err
}

func listEvents(_ context.Context, _ *Parts, c *call) (any, error) {
	after, err := c.eventsAfter()
	if err != nil {
		return nil, err
	}
	list, _ := c.s.cfg.Events.List(after)
	return list, nil
}

func followEvents(_ context.Context, _ *Parts, c *call) (any, error) {
	after, err := c.eventsAfter()
	c.answer = func(w http.ResponseWriter) error { return c.s.cfg.Events.Follow(c.r.Context(), after, c.lines(w)) }
	return nil, err
}

// traceInLines answers a trace request of release 0.1.
func traceInLines(ctx context.Context, p *Parts, c *call, req api.TraceRequest) (any, error) {
	lines, err := compat.Trace(ctx, p.Compat.Tracer, req)
	c.answer = func(w http.ResponseWriter) error {
		send := c.lines(w)
		for _, line := range lines {
			if err := send(line); err != nil {
				return err
			}
		}
		return nil
	}
	return nil, err
}

// lines begins a reply with one JSON object a line, and returns a function that sends one.
func (c *call) lines(w http.ResponseWriter) func(any) error {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	rc := http.NewResponseController(w)
	renew := func() error { return rc.SetWriteDeadline(time.Now().Add(c.s.limits.Reply)) }
	_ = cmp.Or(renew(), rc.Flush()) // if the caller is gone, the first line fails too
	return func(line any) error { return cmp.Or(renew(), json.NewEncoder(w).Encode(line), rc.Flush()) }
}

func inventory(ctx context.Context, p *Parts, _ *call) (any, error) {
	return compat.Inventory(ctx, p.Compat.Engine)
}

func explainPolicy(_ context.Context, p *Parts, _ *call, req api.ExplainRequest) (any, error) {
	return compat.ExplainPolicy(p.Compat, req)
}
