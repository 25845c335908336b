package engine

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// This file has the steps for a runtime that carries a child's packets itself. Its process is never
// in Binding.Shim, so mknetd never kills it.

// BindRuntime binds an endpoint to a sandbox of such a runtime. The same sandbox can call
// again. names are the runtime's names for the endpoint; zero: those of its ADD.
func (e *Engine) BindRuntime(
	ctx context.Context, gen endpoint.Generation, sandbox endpoint.Sandbox, names endpoint.Attachment,
	peer endpoint.Process,
) (endpoint.Endpoint, error) {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return ep, err
	}
	defer unlock()
	if err := bindable(ep); err != nil {
		return ep, err
	}
	switch b := ep.Binding; {
	case b == nil:
	case b.Sandbox != sandbox:
		return ep, api.Errorf(api.AlreadyExists, "endpoint %s: is bound to the child %s: RELEASE that one first",
			gen, b.Sandbox)
	case b.Runtime != nil && cmp.Or(names, b.Runtime.Attachment) != b.Runtime.Attachment:
		return ep, api.Errorf(api.AlreadyExists, "endpoint %s: is bound as %s", gen, b.Runtime.Attachment)
	case b.Runtime != nil:
		return ep, ensureShortPath(ep)
	case e.liveness.activeCarrier(ctx, ep) != nil:
		return ep, api.Errorf(api.FailedPrecondition, "endpoint %s: %s carries its packets: stop it first",
			gen, processName(*b.Shim))
	}
	if err := e.replaceUsedTun(ctx, ep); err != nil { // mk-shim leaves offloads on
		return ep, err
	}
	if err := ensureShortPath(ep); err != nil {
		return ep, err
	}
	e.reports.drop(gen) // the runtime counts from zero
	ep, err = e.store.UpdateBinding(gen, func(ep *endpoint.Endpoint) {
		ep.Parked = false
		ep.ParkedSandbox = endpoint.Sandbox{}
		ep.Binding = &endpoint.Binding{
			Sandbox: sandbox,
			BoundAt: time.Now(),
			By:      peer,
			Runtime: &endpoint.Runtime{Attachment: cmp.Or(names, ep.Attachment), State: endpoint.RuntimeReady},
		}
	})
	if err != nil {
		return ep, err
	}
	logEvent(e.log, "bound-to-runtime", ep, peer, slog.String("sandbox", sandbox.String()))
	return ep, nil
}

// ensureShortPath makes the path that the runtime gets for a namespace from PROVISION.
func ensureShortPath(ep endpoint.Endpoint) error {
	if !ep.Namespace.Owned {
		return nil
	}
	return netns.EnsureShortPath(ep.Generation)
}

// AttachRuntime opens the only queue of the TUN, for bare IP packets. It refuses while an
// earlier queue is open, because the runtime does not survive a replaced TUN.
func (e *Engine) AttachRuntime(
	ctx context.Context, gen endpoint.Generation, sandbox endpoint.Sandbox, peer endpoint.Process,
) (*os.File, error) {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := checkRuntime(ep, sandbox); err != nil {
		return nil, err
	}
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return nil, err
	}
	defer unlockNS()
	if ns == nil {
		return nil, api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace %s is gone (RELEASE it)",
			gen, ep.Namespace.Path)
	}
	if err := e.replaceMissingTun(ctx, ep, ns); err != nil {
		return nil, err
	}
	e.usage.HandOver(ctx, ep, peer)
	queue, err := e.links.OpenPlainQueue(ctx, ep, ns)
	if errors.Is(err, links.ErrQueueOpen) {
		err = api.Retryablef(api.FailedPrecondition, "endpoint %s: close the descriptor of the last ATTACH first", gen)
	}
	if err != nil {
		return nil, err
	}
	ep, err = e.store.UpdateBinding(gen, func(ep *endpoint.Endpoint) {
		ep.TunUsed = true
		copyRuntime(ep).Process = &peer
	})
	if err != nil {
		return nil, errors.Join(err, queue.Close())
	}
	logEvent(e.log, "attached", ep, peer, slog.String("sandbox", sandbox.String()))
	return queue, nil
}

// ReportRuntime stores the runtime's totals and state. It writes to disk only if the state
// has changed. A total that went down is FAILED_PRECONDITION.
func (e *Engine) ReportRuntime(gen endpoint.Generation, report api.CountersReport, state string) error {
	ep, err := e.reports.reportRuntime(gen, report)
	if err != nil || ep.Binding.Runtime.State == state {
		return err
	}
	_, err = e.store.UpdateBinding(gen, func(ep *endpoint.Endpoint) {
		if checkRuntime(*ep, report.Sandbox) == nil { // the endpoint is not locked
			copyRuntime(ep).State = state
		}
	})
	e.outages.update(e.ctx, gen)
	return err
}

func checkRuntime(ep endpoint.Endpoint, sandbox endpoint.Sandbox) error {
	if b := ep.Binding; b == nil || b.Sandbox != sandbox || b.Runtime == nil {
		return api.Errorf(api.StaleGeneration, "endpoint %s: is not bound to the child %s", ep.Generation, sandbox)
	}
	return nil
}

// copyRuntime gives ep a Runtime that you may change. Readers of the record share the old one.
func copyRuntime(ep *endpoint.Endpoint) *endpoint.Runtime {
	ep.Binding = new(*ep.Binding)
	ep.Binding.Runtime = new(*ep.Binding.Runtime)
	return ep.Binding.Runtime
}
