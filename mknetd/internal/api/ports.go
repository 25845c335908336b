package api

import (
	"context"

	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/localports"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

func localPorts(ctx context.Context, p *Parts, c *call) (any, error) {
	ep, err := p.Endpoints.Get(ctx, c.id)
	if err != nil {
		return nil, err
	}
	if isRuntimesChild(ep) {
		return api.LocalPorts{Published: ep.Ports}, nil
	}
	reply, err := localports.Call(ep, localports.List, api.LocalPorts{})
	return reply.Now, err
}

// changePorts edits the ports of a job or a child, and replies with those that have changed.
func changePorts(action string) handler {
	return with(func(ctx context.Context, p *Parts, c *call, req api.LocalPorts) (any, error) {
		if localports.IsEmpty(req) || len(req.Automatic) > 0 {
			return nil, api.Errorf(api.InvalidArgument, "the request must have localhost or published, and nothing else")
		}
		ep, err := p.Endpoints.Get(ctx, c.id)
		if err != nil {
			return nil, err
		}
		if isRuntimesChild(ep) && len(req.Localhost) == 0 {
			change := api.ListRequest{Action: action, Published: req.Published}
			changed, err := changeChildPorts(ctx, p, c, ep, change, nil)
			return api.LocalPorts{Published: published.Texts(changed)}, err
		}
		changed, err := localports.Parse(req)
		if err != nil {
			return nil, api.Errorf(api.InvalidArgument, "%v", err)
		}
		before, err := localPorts(ctx, p, c)
		if err != nil {
			return nil, err
		}
		if action == api.ListAllow {
			open, _ := localports.Parse(before.(api.LocalPorts)) // the job has written them
			changed = changed.Without(open)
		}
		entries := allowlist.Set{}.Plus(allowlist.Set{HostPorts: req.Localhost})
		_, _, err = editList(ctx, p, c, lists.Change{Action: action, Entries: entries, Published: req.Published})
		return changed.Text(), err
	})
}
