package api

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func bind(ctx context.Context, p *Parts, c *call, req api.BindRequest) (any, error) {
	if !c.id.IsZero() {
		if err := c.setGeneration(&req.Selector); err != nil {
			return nil, err
		}
	}
	c.note(req.Attachment, endpoint.Generation{})
	return p.Shims.Bind(ctx, req, c.takeNS(), c.peer)
}

func unbind(ctx context.Context, p *Parts, c *call, req api.UnbindRequest) (any, error) {
	return nil, p.Shims.Unbind(ctx, c.id, req, c.peer)
}

func counters(ctx context.Context, p *Parts, c *call) (any, error) {
	return p.Endpoints.Counters(ctx, c.id)
}

func reportCounters(ctx context.Context, p *Parts, c *call, req api.CountersReport) (any, error) {
	return nil, p.Reports.ReportCounters(ctx, c.id, req, c.peer)
}

func provision(ctx context.Context, p *Parts, c *call, req api.ProvisionRequest) (any, error) {
	rep, err := p.Creator.Provision(ctx, req, c.peer)
	c.noteNew(req.CreateRequest, rep.Endpoint.Generation)
	return rep, err
}

func release(ctx context.Context, p *Parts, c *call, req api.ReleaseRequest) (any, error) {
	c.note(endpoint.Attachment{}, req.Generation)
	return p.Endpoints.Release(ctx, req, c.peer)
}
