package engine

import (
	"context"
	"slices"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// CreateOutside is Create for a runtime that moves a pod's link into the namespace itself, as dockerd does.
// The link waits on the host as links.WaitingName, and its policy holds already. Call FinishInside after the move.
func (e *Engine) CreateOutside(ctx context.Context, req api.CreateRequest) (endpoint.Endpoint, error) {
	ns, err := openNamespace(nil, req.NetnsPath)
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	defer ns.Close()
	return e.createIn(ctx, req, ns, endpoint.NewGeneration(), endpoint.Process{}, e.objectsOutside)
}

func (e *Engine) objectsOutside(ep endpoint.Endpoint, ns *netns.Namespace) []kernel.Object {
	veth := ofLinks([]*links.Object{e.links.WaitingVeth(ep, ns)})
	others := slices.DeleteFunc(e.objects(ep, nil), func(o kernel.Object) bool { return o.Kind == links.KindVeth })
	return append(veth, others...)
}

// FinishInside makes what CreateOutside has left out. You may repeat it after an error.
func (e *Engine) FinishInside(ctx context.Context, gen endpoint.Generation) error {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return err
	}
	defer unlock()
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return err
	}
	defer unlockNS()
	if ns == nil {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace is gone", ep.Attachment)
	}
	inside, err := e.links.Receive(ep, ns)
	if err != nil {
		return err
	}
	return e.ensureAll(ctx, ep, ofLinks(inside))
}
