package engine

import (
	"context"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Amend gives a pod the Pod, Ports, HostAccess and BasePolicy of want, because Docker and podman
// tell some facts only after the ADD. An operator's changes of the policy stay.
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
	if err != nil || old.Pod == want.Pod && old.BasePolicy == base {
		return err
	}
	own, err := allowlist.Rebase(ep.Policy, old.BasePolicy, base)
	if err != nil {
		return err
	}
	if _, _, err = e.policy.SetOwn(ep, own, true); err != nil { // also for a new name, which documents and flow records use
		return err
	}
	// Last, so that the next call does not take the old base for an operator's policy.
	if ep, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.BasePolicy = base }); err == nil {
		e.event("amended", ep, endpoint.Process{})
	}
	return err
}
