package api

import (
	"context"

	"mknet/spec/api"
)

func listsFor(p *Parts, network string) (Containers, error) {
	if p.Containers == nil {
		return nil, api.Errorf(api.FailedPrecondition, "a mknetd in Kubernetes has no networks of Docker or podman")
	}
	if network == "" {
		return nil, api.Errorf(api.InvalidArgument, "the name of the network is empty")
	}
	return p.Containers, nil
}

func networkList(ctx context.Context, p *Parts, c *call) (any, error) {
	name := c.query.Get("name")
	lists, err := listsFor(p, name)
	if err != nil {
		return nil, err
	}
	return lists.NetworkList(ctx, name)
}

func changeNetworkList(ctx context.Context, p *Parts, c *call, req api.NetworkListRequest) (any, error) {
	switch req.Action {
	case api.ListSet:
	case api.ListAllow, api.ListRevoke:
		if len(req.Entries) == 0 {
			return nil, api.Errorf(api.InvalidArgument, "action %s needs entries", req.Action)
		}
	case api.ListRemove, api.ListLearn, api.ListAudit, api.ListEnforce:
		if len(req.Entries) > 0 {
			return nil, api.Errorf(api.InvalidArgument, "action %s takes no entries", req.Action)
		}
	default:
		return nil, api.Errorf(api.InvalidArgument,
			"action %.64q: want allow, revoke, set, remove, learn, audit or enforce", req.Action)
	}
	lists, err := listsFor(p, req.Network)
	if err != nil {
		return nil, err
	}
	return lists.ChangeNetworkList(ctx, req, c.peer)
}
