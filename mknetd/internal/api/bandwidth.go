package api

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func setBandwidth(ctx context.Context, p *Parts, c *call, limit endpoint.Bandwidth) (any, error) {
	if err := api.RefuseNullRates(c.body); err != nil {
		return nil, api.Errorf(api.InvalidArgument, "%v", err)
	}
	return nil, p.Endpoints.SetBandwidth(ctx, c.id, limit, c.peer)
}
