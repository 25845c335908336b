package api

import (
	"context"
	"net/http"
	"time"

	"mknet/mknetd/internal/legacy/compat"
	"mknet/spec/api"
)

func daemonConfig(ctx context.Context, p *Parts, _ *call) (any, error) {
	return p.Status.Config(ctx), nil
}

func health(ctx context.Context, p *Parts, _ *call) (any, error) {
	return p.Status.Health(ctx), nil
}

func differences(ctx context.Context, p *Parts, _ *call) (any, error) {
	return p.Endpoints.Differences(ctx)
}

func tracePacket(ctx context.Context, p *Parts, c *call, req api.TraceRequest) (any, error) {
	if compat.WantsLines(req) {
		return traceInLines(ctx, p, c, req)
	}
	return p.Tracer.Trace(ctx, req)
}

// metrics replies in the Prometheus text format.
func metrics(_ context.Context, _ *Parts, c *call) (any, error) {
	if c.s.cfg.Metrics == nil {
		return nil, api.Errorf(api.Unsupported, "this mknetd exports no metrics")
	}
	c.answer = func(w http.ResponseWriter) error {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(c.s.limits.Reply))
		c.s.cfg.Metrics.ServeHTTP(w, c.r)
		return nil
	}
	return nil, nil
}
