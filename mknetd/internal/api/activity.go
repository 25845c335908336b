package api

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func activity(ctx context.Context, p *Parts, _ *call) (any, error) { return p.Activity.Activity(ctx) }

func usage(ctx context.Context, p *Parts, c *call) (any, error) {
	return p.Endpoints.Usage(ctx, c.selector())
}

func opened(ctx context.Context, p *Parts, c *call) (any, error) {
	all, err := p.Endpoints.List(ctx, api.Filter{})
	if err != nil {
		return nil, err
	}
	if c.query.Has("name") {
		all = endpoint.Find(all, c.query.Get("name"))
	}
	return p.Flows.Opened(ctx, all)
}
