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
		if base, err = e.policy.CheckOwn(old, base); err != nil {
			return err
		}
	}
	ep := old
	if old.Pod != want.Pod || old.HostAccess != want.HostAccess || !slices.Equal(old.Ports, want.Ports) {
		ep, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.Pod, ep.HostAccess, ep.Ports = want.Pod, want.HostAccess, want.Ports })
	}
	if err == nil && old.HostAccess != want.HostAccess {
		_, err = e.repair(ctx, ep, nil, false)
	}
	own := want.Policy
	if own == want.BasePolicy {
		own = base
	}
	if err != nil || (old.Pod == want.Pod && old.BasePolicy == base && old.Policy == own) {
		return err
	}
	ep, _, err = e.policy.SetOwn(ep, own, base, true) // also for a new name, which documents and flow records use
	if err == nil {
		e.event("amended", ep, endpoint.Process{})
	}
	return err
}
