package engine

import (
	"context"
	"slices"
	"time"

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
		if (req.Valid == nil && !e.namespaceGone(ctx, ep)) || e.activeCarrier(ctx, ep) != nil {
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

// teardownWait is how long the kernel may take to delete a namespace that mknetd has released.
const teardownWait = 3 * time.Second

// namespaceGone returns true if the endpoint's namespace is certainly gone: no path or
// process has it, and the kernel has deleted its veth. The veth still exists if a
// process holds the namespace only by a descriptor.
func (e *Engine) namespaceGone(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := e.reopen(ctx, ep)
	if err != nil {
		return false
	}
	if ns != nil {
		ns.Close()
		return false
	}
	released := e.releaseNamespace(ep.Namespace)
	if released {
		end := time.Now().Add(teardownWait)
		for !e.links.LinkGone(ep) && ctx.Err() == nil && time.Now().Before(end) {
			time.Sleep(10 * time.Millisecond)
		}
	}
	return e.links.LinkGone(ep)
}
