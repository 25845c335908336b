package engine

import (
	"context"
	"fmt"

	"mknet/mknetd/internal/system/process"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Two kinds of process call ATTACH, and Binding.Shim names either:
//
//   - The program mk-shim lives for one child. It carries that child until it ends, so mknetd
//     takes the TUN away and waits for that end (evict.go).
//   - Any other program is a runtime, which may have other children now or later. It carries a
//     child while a queue of the TUN is open, and mknetd only takes the TUN away.

// liveShim returns the shim or runtime that attached last, or nil if it has certainly ended.
func liveShim(ep endpoint.Endpoint) *endpoint.Process {
	carrier := ep.Binding.Carrier()
	if carrier == nil || !process.Lives(*carrier) {
		return nil
	}
	return carrier
}

// activeCarrier returns the process that may still carry the endpoint's packets, or nil. A
// runtime of the line protocol counts until its RELEASE or its end, as that protocol promises.
func (e *Engine) activeCarrier(ctx context.Context, ep endpoint.Endpoint) *endpoint.Process {
	carrier := liveShim(ep)
	if carrier == nil || ep.Binding.Shim == nil || process.IsShim(*carrier) || e.mayHaveOpenQueue(ctx, ep) {
		return carrier
	}
	return nil
}

// mayHaveOpenQueue returns false if certainly no process has a queue of the endpoint's TUN.
func (e *Engine) mayHaveOpenQueue(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := e.reopen(ctx, ep)
	if err != nil {
		return true
	}
	if ns == nil { // an open queue keeps a namespace alive that has no path any more
		return !e.namespaceGone(ctx, ep)
	}
	defer ns.Close()
	open, err := e.links.HasOpenQueue(ctx, ep, ns)
	return open || err != nil
}

// carriesAnother returns true if the process has attached to an endpoint other than gen.
func (e evictor) carriesAnother(p endpoint.Process, gen endpoint.Generation) bool {
	others := e.store.Select(func(ep *endpoint.Endpoint) bool {
		carrier := ep.Binding.Carrier()
		return ep.Generation != gen && carrier != nil && sameProcess(*carrier, p)
	})
	return len(others) > 0
}

func processName(p endpoint.Process) string {
	if p.Comm == "" {
		return fmt.Sprintf("process (pid %d)", p.PID)
	}
	return fmt.Sprintf("%s (pid %d)", p.Comm, p.PID)
}

// noTun is the error for calls that work only with child kernels.
func noTun(ep endpoint.Endpoint, verb string) error {
	what := "an ordinary pod"
	if ep.Mode.HasNIC() {
		what = "a guest with a NIC"
	}
	return api.Errorf(api.Unsupported, "endpoint %s: is %s (mode %s), it has no TUN to %s",
		ep.Generation, what, ep.Mode, verb)
}
