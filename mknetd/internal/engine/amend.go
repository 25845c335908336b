package engine

import (
	"context"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Amend gives a pod the Pod, Ports, HostAccess, BasePolicy and Policy of want, because Docker and podman
// tell some facts only after the ADD.
func (e *Engine) Amend(ctx context.Context, want endpoint.Endpoint) error {
	old, unlock, err := e.lockEndpoint(ctx, want.Generation)
	if err != nil {
		return err
	}
	defer unlock()
	if old.State != endpoint.Ready {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is %s", old.Attachment, old.State)
	}
	base := want.BasePolicy
	if base != old.BasePolicy {
		base, err = e.policy.CheckOwn(old, base)
		if err != nil {
			return err
		}
	}
	ep := old
	if old.Pod != want.Pod || old.HostAccess != want.HostAccess || !slices.Equal(old.Ports, want.Ports) {
		ep, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) {
			ep.Pod = want.Pod
			ep.HostAccess = want.HostAccess
			ep.Ports = want.Ports
		})
		if err != nil {
			return err
		}
	}
	if old.HostAccess != want.HostAccess {
		if _, err := e.repair(ctx, ep, nil, false); err != nil {
			return err
		}
	}
	own := want.Policy
	if own == want.BasePolicy {
		own = base
	}
	if old.Pod == want.Pod && old.BasePolicy == base && old.Policy == own {
		return nil
	}
	ep, _, err = e.policy.SetOwn(ep, own, base, true) // also for a new name, which documents and flow records use
	if err != nil {
		return err
	}
	e.event("amended", ep, endpoint.Process{})
	return nil
}
