package engine

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ChangeOwnPolicy replaces an endpoint's own policy by the result of edit; an empty one removes it.
func (e *Engine) ChangeOwnPolicy(
	ctx context.Context, gen endpoint.Generation, edit func(endpoint.Endpoint) (endpoint.Policy, error),
	by endpoint.Process,
) (api.PolicyChange, error) {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return api.PolicyChange{}, err
	}
	defer unlock()
	if ep.State != endpoint.Ready {
		return api.PolicyChange{}, api.Errorf(api.FailedPrecondition, "endpoint %s: is %s, only a READY one takes a policy",
			gen, ep.State)
	}
	p, err := edit(ep)
	if err != nil {
		return api.PolicyChange{}, err
	}
	// The link may lack the programs right after a start, or because of a fault.
	_, starting := e.unchecked.Load(sharedObjects)
	_, unchecked := e.unchecked.Load(gen)
	changed, change, err := e.policy.SetOwn(ep, p, ep.BasePolicy, starting || unchecked || len(ep.Degraded) > 0)
	if changed.Policy != ep.Policy {
		e.event("policy-"+change.Results[0].Action, changed, by)
	}
	return change, err
}
