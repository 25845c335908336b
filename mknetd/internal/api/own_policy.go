package api

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func ownPolicy(ctx context.Context, e Engine, c *call) (any, error) {
	ep, err := e.Get(ctx, c.id)
	if err == nil && ep.Policy == "" {
		err = api.Errorf(api.NotFound, "endpoint %s: has no policy of its own", ep.Attachment)
	}
	return ep.Policy, err
}

// setOwnPolicy passes the body on as it is. It may be a file that a person wrote, and faults
// must name its lines.
func setOwnPolicy(ctx context.Context, e Engine, c *call) (any, error) {
	return e.SetOwnPolicy(ctx, c.id, endpoint.Policy(c.body), c.peer)
}

func removeOwnPolicy(ctx context.Context, e Engine, c *call) (any, error) {
	return e.SetOwnPolicy(ctx, c.id, "", c.peer)
}
