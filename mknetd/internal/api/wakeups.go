package api

import (
	"context"
	"encoding/json"
	"net/http"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Wakeups knows the packets that wait for parked children.
type Wakeups interface {
	// Follow calls f for each event of the selected children, until ctx ends or f fails.
	Follow(ctx context.Context, of api.Filter, f func(api.Wakeup) error) error
	// Collect takes the waiting packets of a child before its TUN opens, and Deliver passes them on afterwards.
	Collect(endpoint.Generation)
	Deliver(endpoint.Generation)
}

// wakeups writes a line of JSON for each event, until the caller disconnects or mknetd stops.
func wakeups(_ context.Context, p *Parts, c *call) (any, error) {
	of := api.Filter{
		Network: c.query.Get("network"), ContainerID: c.query.Get("containerID"), IfName: c.query.Get("ifName"),
	}
	c.answer = func(w http.ResponseWriter) error {
		ctx, cancel := c.s.untilStop(c.r.Context())
		defer cancel()
		defer limitWriting(w, c.s.limits.Reply) // for the last chunk
		w.Header().Set("Content-Type", "application/x-ndjson")
		w.Header().Set("Cache-Control", "no-store")
		flush := func() error {
			limitWriting(w, c.s.limits.Reply)
			return http.NewResponseController(w).Flush()
		}
		if err := flush(); err != nil {
			return err
		}
		return p.Wakeups.Follow(ctx, of, func(event api.Wakeup) error {
			if err := json.NewEncoder(w).Encode(event); err != nil { // a line fits into the buffer
				return err
			}
			return flush()
		})
	}
	return nil, nil
}
