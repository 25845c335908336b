package api

import (
	"context"
	"sync"

	"mknet/spec/api"
)

// flowPage ends a wait if mknetd stops. Otherwise a follower would delay each restart.
func flowPage(ctx context.Context, p *Parts, c *call, req api.FlowRequest) (any, error) {
	ctx, cancel := c.s.untilStop(ctx)
	defer cancel()
	return p.Flows.Flows(ctx, req)
}

// untilStop returns a context that also ends as soon as mknetd begins to stop.
func (s *Server) untilStop(ctx context.Context) (_ context.Context, release func()) {
	var watcher sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	watcher.Go(func() {
		select {
		case <-s.stopping:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel()
		watcher.Wait()
	}
}

func flowSummary(ctx context.Context, p *Parts, _ *call, req api.FlowSummaryRequest) (any, error) {
	return p.Flows.Summary(ctx, req)
}
