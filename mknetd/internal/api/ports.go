package api

import (
	"context"
	"errors"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func localPorts(ctx context.Context, p *Parts, c *call) (any, error) {
	ep, err := p.Endpoints.Get(ctx, c.id)
	if err != nil {
		return nil, err
	}
	reply, err := jobports.Call(ep, jobports.List, api.LocalPorts{})
	return reply.Now, err
}

// changePorts passes a request on to the endpoint's job, and replies with the ports that have changed.
func changePorts(action jobports.Action) handler {
	return with(func(ctx context.Context, p *Parts, c *call, req api.LocalPorts) (any, error) {
		if jobports.IsEmpty(req) || len(req.Automatic) > 0 {
			return nil, api.Errorf(api.InvalidArgument, "the request must have localhost or published, and nothing else")
		}
		if _, err := jobports.Parse(req); err != nil {
			return nil, api.Errorf(api.InvalidArgument, "%v", err)
		}
		ep, err := p.Endpoints.Get(ctx, c.id)
		if err != nil {
			return nil, err
		}
		if ep.Network == nodepolicy.ChildNetwork {
			return changeChildPorts(ctx, p, c, action, req)
		}
		reply, err := jobports.Call(ep, action, req)
		return reply.Changed, err
	})
}

// changeChildPorts changes the relay while the endpoint is locked, so that it agrees with the rules.
func changeChildPorts(
	ctx context.Context, p *Parts, c *call, action jobports.Action, req api.LocalPorts,
) (api.LocalPorts, error) {
	var child endpoint.Endpoint
	var reply jobports.Reply
	var next endpoint.Policy
	_, err := p.OwnPolicies.ChangeOwnPolicy(ctx, c.id, func(ep endpoint.Endpoint) (_ endpoint.Policy, err error) {
		child = ep
		reply, err = jobports.Call(ep, action, req)
		if err == nil {
			next, err = policyForPorts(ep, action, req, reply.Now)
		}
		return next, err
	}, c.peer)
	relayChanged := !jobports.IsEmpty(reply.Changed)
	if err != nil && relayChanged && action == jobports.Open {
		_, undo := jobports.Call(child, jobports.Revoke, reply.Changed)
		err = errors.Join(err, undo)
	}
	if !relayChanged && next != child.Policy { // `policy set` had removed the rules
		return req, err
	}
	return reply.Changed, err
}

func policyForPorts(ep endpoint.Endpoint, action jobports.Action, req, now api.LocalPorts) (endpoint.Policy, error) {
	spec, errSpec := readOwn(ep.Policy)
	named, errNamed := jobports.Parse(req)
	open, errOpen := jobports.Parse(now)
	if err := errors.Join(errSpec, errNamed, errOpen); err != nil {
		return "", err
	}
	if action == jobports.Open {
		return writeOwn(jobports.WithRules(spec, ep.Gateway, named.Ports))
	}
	return writeOwn(jobports.WithoutRules(spec, ep.Gateway, named.Ports, open.Ports))
}
