package engine

import (
	"context"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// GC removes the endpoints of a network that are not in the list of valid ones (CNI
// GC). Without a list it removes only endpoints without namespace. It keeps endpoints
// whose packets a shim carries. It does not stop at errors.
func (e *Engine) GC(ctx context.Context, req api.GCRequest, peer endpoint.Process) (api.GCReply, error) {
	reply := api.GCReply{Deleted: []endpoint.Generation{}, Errors: []string{}}
	for _, ep := range e.store.List() {
		attachment := api.GCAttachment{ContainerID: ep.ContainerID, IfName: ep.IfName}
		valid := req.Valid != nil && slices.Contains(*req.Valid, attachment)
		// Skip ALLOCATING endpoints: an ADD is running, or reconcile removes them.
		if ep.Network != req.Network || valid || ep.State == endpoint.Allocating {
			continue
		}
		if (req.Valid == nil && !e.liveness.namespaceGone(ctx, ep)) || e.liveness.activeCarrier(ctx, ep) != nil {
			continue
		}
		if err := context.Cause(ctx); err != nil {
			reply.Errors = append(reply.Errors, "some endpoints were not checked: "+err.Error())
			break
		}
		del := api.DeleteRequest{Selector: api.Selector{Generation: ep.Generation}}
		done, err := e.deleteFor(ctx, del, nil, peer, "GC")
		switch {
		case err != nil:
			reply.Errors = append(reply.Errors, err.Error())
		case !done.Deleted.IsZero():
			reply.Deleted = append(reply.Deleted, done.Deleted)
		}
	}
	return reply, nil
}
