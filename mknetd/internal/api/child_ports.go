package api

import (
	"context"
	"errors"

	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// isRuntimesChild is true if mknetd publishes the endpoint's ports. A job relays its own.
func isRuntimesChild(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() && !lists.IsJob(ep) }

// changeListAndPorts is changeList for an allow or a revoke with ports of a child.
func changeListAndPorts(
	ctx context.Context, p *Parts, c *call, ep endpoint.Endpoint, req api.ListRequest,
) (api.List, error) {
	l, _ := lists.Of(ep) // the ports do not depend on it
	reply := api.List{Mode: l.ActiveMode(), Result: policydir.Unchanged}
	var changeEntries func() error
	if len(req.Entries) > 0 || req.Policy != "" {
		changeEntries = func() (err error) {
			rest := req
			rest.Published = nil
			reply, err = changeOwnList(ctx, p, c, rest)
			return err
		}
	}
	changed, err := changeChildPorts(ctx, p, c, ep, req, changeEntries)
	if len(changed) > 0 && reply.Result == policydir.Unchanged {
		reply.Result = policydir.Changed
	}
	return reply, err
}

// changeChildPorts opens or closes the ports of a request, and returns those that have changed.
// also is another change, or nil. If it fails, the ports stay as they were.
func changeChildPorts(
	ctx context.Context, p *Parts, c *call, ep endpoint.Endpoint, req api.ListRequest, also func() error,
) ([]published.Port, error) {
	ports, err := published.ParseFlags(req.Published)
	if err != nil {
		return nil, api.Errorf(api.InvalidArgument, "%v", err)
	}
	if also == nil {
		also = func() error { return nil }
	}
	if req.Action == api.ListRevoke {
		if absent := published.Without(ports, published.Parse(ep.Ports)); len(absent) > 0 {
			return nil, api.Errorf(api.FailedPrecondition, "published: %s is not open", absent[0])
		}
		if err := also(); err != nil {
			return nil, err
		}
		return ports, p.Ports.ClosePorts(ctx, c.id, ports, c.peer)
	}
	opened, err := p.Ports.OpenPorts(ctx, c.id, ports, c.peer)
	if err != nil {
		return nil, err
	}
	if err := also(); err != nil {
		return nil, errors.Join(err, p.Ports.ClosePorts(context.WithoutCancel(ctx), c.id, opened, c.peer))
	}
	return opened, nil
}
