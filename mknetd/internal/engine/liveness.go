package engine

import (
	"context"
	"errors"
	"time"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/process"
	"mknet/spec/endpoint"
)

// teardownWait is how long the kernel may take to delete a namespace that mknetd has released.
const teardownWait = 3 * time.Second

// liveness tells whether an endpoint's namespace still exists, and whether a process still carries its packets. In
// doubt, they do. It closes the DHCP sockets of a lost namespace, because they would keep it alive. It takes no lock.
type liveness struct {
	store recordReader
	queue interface {
		AddAfter(endpoint.Generation, time.Duration)
	}
	dhcp interface {
		Remove(endpoint.Generation) bool
	}
	links interface {
		LinkGone(endpoint.Endpoint) bool
		HasOpenQueue(context.Context, endpoint.Endpoint, *netns.Namespace) (bool, error)
	}
}

// activeCarrier returns the process that may still carry the endpoint's packets, or nil. A
// runtime of the line protocol counts until its RELEASE or its end, as that protocol promises.
func (l *liveness) activeCarrier(ctx context.Context, ep endpoint.Endpoint) *endpoint.Process {
	carrier := liveShim(ep)
	if carrier == nil || ep.Binding.Shim == nil || process.IsShim(*carrier) || l.mayHaveOpenQueue(ctx, ep) {
		return carrier
	}
	return nil
}

// mayHaveOpenQueue returns false if certainly no process has a queue of the endpoint's TUN.
func (l *liveness) mayHaveOpenQueue(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := reopen(ctx, ep)
	if err != nil {
		return true
	}
	if ns == nil { // an open queue keeps a namespace alive that has no path any more
		return !l.namespaceGone(ctx, ep)
	}
	defer ns.Close()
	open, err := l.links.HasOpenQueue(ctx, ep, ns)
	return open || err != nil
}

// namespaceGone returns true if the endpoint's namespace is certainly gone: no path or
// process has it, and the kernel has deleted its veth. The veth still exists if a
// process holds the namespace only by a descriptor.
func (l *liveness) namespaceGone(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := reopen(ctx, ep)
	if err != nil {
		return false
	}
	if ns != nil {
		ns.Close()
		return false
	}
	released := l.releaseNamespace(ep.Namespace)
	if released {
		end := time.Now().Add(teardownWait)
		for !l.links.LinkGone(ep) && ctx.Err() == nil && time.Now().Before(end) {
			time.Sleep(10 * time.Millisecond)
		}
	}
	return l.links.LinkGone(ep)
}

// releaseNamespace closes the DHCP sockets in a namespace that mknetd cannot find any more, so
// that the kernel can delete it. It reports whether there were any.
func (l *liveness) releaseNamespace(ns endpoint.Namespace) (released bool) {
	for _, ep := range l.store.ByNamespace(ns) {
		hadSocket := l.dhcp.Remove(ep.Generation)
		if hadSocket {
			released = true
			l.queue.AddAfter(ep.Generation, time.Second)
		}
	}
	return released
}

// namespaceUnreachable returns true if no path and no process leads to the endpoint's namespace.
func namespaceUnreachable(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := reopen(ctx, ep)
	if ns != nil {
		ns.Close()
	}
	return ns == nil && err == nil
}

// reopen opens the endpoint's namespace; nil if it is gone.
func reopen(ctx context.Context, ep endpoint.Endpoint) (*netns.Namespace, error) {
	ns, err := netns.Find(ctx, ep.Namespace)
	if errors.Is(err, netns.ErrGone) {
		return nil, nil
	}
	return ns, err
}
