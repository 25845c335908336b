package api

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func create(ctx context.Context, p *Parts, c *call, req api.CreateRequest) (any, error) {
	ep, err := p.Creator.Create(ctx, req, c.takeNS(), c.peer)
	c.noteNew(req, ep.Generation)
	return ep, err
}

func list(ctx context.Context, p *Parts, c *call) (any, error) {
	f := api.Filter{
		Network: c.query.Get("network"), ContainerID: c.query.Get("containerID"), IfName: c.query.Get("ifName"),
		State: endpoint.State(c.query.Get("state")), SandboxID: c.query.Get("sandboxID"),
	}
	if f.State != "" && !f.State.Valid() {
		return nil, api.Errorf(api.InvalidArgument, "state %.64q is not known", f.State)
	}
	eps, err := p.Endpoints.List(ctx, f)
	if c.query.Has("name") {
		eps = endpoint.Find(eps, c.query.Get("name"))
	}
	return api.EndpointList{Endpoints: eps}, err
}

func getEndpoint(ctx context.Context, p *Parts, c *call) (any, error) {
	return p.Endpoints.Get(ctx, c.id)
}

func checkEndpoint(ctx context.Context, p *Parts, c *call) (any, error) {
	var sel api.Selector
	if len(c.body) > 0 {
		if err := c.decode(&sel); err != nil {
			return nil, err
		}
		if err := c.setGeneration(&sel); err != nil {
			return nil, err
		}
	}
	c.note(sel.Attachment, endpoint.Generation{})
	return p.Endpoints.Check(ctx, c.id, sel)
}

// setGeneration sets the selector's generation from the path. The body may repeat it.
func (c *call) setGeneration(sel *api.Selector) error {
	if !sel.Generation.IsZero() && sel.Generation != c.id {
		return api.Errorf(api.InvalidArgument, "generation %s in the body differs from the path", sel.Generation)
	}
	sel.Generation = c.id
	return nil
}

func deleteByGeneration(ctx context.Context, p *Parts, c *call) (any, error) {
	return p.Endpoints.Delete(ctx, api.DeleteRequest{Selector: c.selector()}, nil, c.peer)
}

func deleteBySelector(ctx context.Context, p *Parts, c *call, req api.DeleteRequest) (any, error) {
	c.note(req.Attachment, req.Generation)
	return p.Endpoints.Delete(ctx, req, c.takeNS(), c.peer)
}

func collectGarbage(ctx context.Context, p *Parts, c *call, req api.GCRequest) (any, error) {
	return p.Endpoints.GC(ctx, req, c.peer)
}

func allocate(ctx context.Context, p *Parts, c *call, req api.LeaseRequest) (any, error) {
	return p.Leases.Allocate(ctx, req, c.peer)
}

func releaseLease(ctx context.Context, p *Parts, c *call) (any, error) {
	return nil, p.Leases.ReleaseLease(ctx, c.id.String(), c.peer)
}
