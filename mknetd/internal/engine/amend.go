package engine

import (
	"context"
	"slices"

	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Amend gives a pod a list, and the Pod, Ports and HostAccess of want, because Docker and podman tell some facts
// only after the ADD.
func (e *Engine) Amend(ctx context.Context, want endpoint.Endpoint, list lists.List) error {
	old, unlock, err := e.lockEndpoint(ctx, want.Generation)
	if err != nil {
		return err
	}
	defer unlock()
	if old.State != endpoint.Ready {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is %s", old.Attachment, old.State)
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
	ep, change, err := e.policy.SetList(ep, policy.ListUpdate{
		List:       list,
		NewBase:    true,
		OnlyCloses: true,                // the driver has stored its source
		IfChanged:  old.Pod == want.Pod, // documents and flow records use the name
		Unchecked:  true,
	})
	if err != nil || len(change.Results) == 0 {
		return err
	}
	e.event("amended", ep, endpoint.Process{})
	return nil
}
