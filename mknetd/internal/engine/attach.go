package engine

import (
	"context"
	"crypto/subtle"
	"log/slog"
	"os"

	"mknet/internal/crash"
	"mknet/internal/linux/netns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var (
	successorRecorded = crash.New("engine.successor-recorded")
	attachRecorded    = crash.New("engine.attach-recorded")
	queuesOpened      = crash.New("engine.queues-opened")
	tunReplaced       = crash.New("engine.tun-replaced")
)

// Attach opens the TUN's queues for the shim of the bound sandbox. The nonce must be
// from the last BIND. The queues of an earlier shim stop working first, and a mk-shim ends.
func (e *Engine) Attach(
	ctx context.Context, gen endpoint.Generation, req api.AttachRequest, peer endpoint.Process,
) (api.AttachReply, []*os.File, error) {
	none := api.AttachReply{}
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return none, nil, err
	}
	defer unlock()
	if err := checkAttach(ep, req, peer); err != nil {
		return none, nil, err
	}
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return none, nil, err
	}
	defer unlockNS()
	if ns == nil {
		return none, nil, api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace %s is gone (DEL it)",
			gen, ep.Namespace.Path)
	}
	if err := e.takeOverTun(ctx, ep, ns, peer); err != nil {
		return none, nil, err
	}
	// Write the record before opening descriptors: if mknetd dies in between, the next
	// one must assume that the shim has them.
	ep, err = e.store.UpdateBinding(gen, func(ep *endpoint.Endpoint) {
		binding := *ep.Binding
		binding.Shim = &peer
		binding.NonceUsed = true
		binding.Runtime = nil
		ep.TunUsed = true
		ep.Binding = &binding
	})
	if err != nil {
		return none, nil, err
	}
	attachRecorded.Here()
	countFile := e.usage.HandOver(ctx, ep, peer)
	files, err := e.links.OpenQueues(ctx, ep, ns, req.Queues)
	if err != nil {
		return none, nil, err
	}
	queuesOpened.Here()
	logEvent(e.log, "attached", ep, peer,
		slog.String("sandbox", ep.Binding.Sandbox.String()), slog.Int("queues", len(files)))
	return api.AttachReply{Endpoint: ep, Queues: len(files), VnetHdr: true, CountFile: countFile}, files, nil
}

// checkAttach returns an error if the process must not get the TUN.
func checkAttach(ep endpoint.Endpoint, req api.AttachRequest, peer endpoint.Process) error {
	gen := ep.Generation
	switch {
	case !ep.Mode.HasShim():
		return noTun(ep, "attach to")
	case ep.State != endpoint.Ready || ep.Binding == nil:
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is not bound", gen)
	case ep.Binding.Sandbox != req.Sandbox:
		return boundToAnother(ep, req.Sandbox)
	case ep.Binding.Shim == nil && liveShim(ep) != nil:
		return api.Errorf(api.FailedPrecondition, "endpoint %s: %s carries its packets: UNBIND first",
			gen, processName(*ep.Binding.Carrier()))
	case !mayAttach(*ep.Binding, req.Nonce, peer):
		return api.Errorf(api.StaleGeneration,
			"endpoint %s: the nonce is not the one of the last BIND, or another process has used it (BIND again)",
			gen)
	case ep.DeleteRequested != nil:
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is to be deleted", gen)
	}
	return nil
}

// mayAttach returns true if the nonce is from the last BIND and no other process has
// used it. The same process may repeat a call after it has lost the answer.
func mayAttach(b endpoint.Binding, nonce string, peer endpoint.Process) bool {
	isLatest := subtle.ConstantTimeCompare([]byte(b.NonceHash), []byte(hashOf(nonce))) == 1
	repeats := b.Shim != nil && sameProcess(*b.Shim, peer)
	return isLatest && (!b.NonceUsed || repeats)
}

// takeOverTun leaves the endpoint with a TUN whose queues no earlier shim has. Lock the attachment
// and the namespace first.
func (e *Engine) takeOverTun(
	ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace, successor endpoint.Process,
) error {
	evicted := e.evictor.beginEviction(ep, successor)
	defer e.evictor.finishEviction(evicted, endWait)
	if evicted != nil {
		return e.displaceShim(ctx, ep, ns, successor)
	}
	found, err := e.links.HasTun(ctx, ep, ns)
	if err != nil {
		return err
	}
	if !found || (ep.Binding.Shim == nil && ep.TunUsed) { // a runtime of the line protocol had it
		return e.replaceTun(ctx, ep, ns)
	}
	if ep.Binding.NonceUsed { // the successor repeats its call, so all queues are its own
		return nil
	}
	open, err := e.links.HasOpenQueue(ctx, ep, ns)
	if err != nil || !open {
		return err
	}
	return e.displaceShim(ctx, ep, ns, successor)
}

// displaceShim records the successor, and makes the queues of the previous shim fail.
func (e *Engine) displaceShim(
	ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace, successor endpoint.Process,
) error {
	// Update the record first. The old shim reads it when its queue fails, and binds again if the
	// record still names it. The nonce stays unused, so the next ATTACH repeats this after a crash.
	ep, err := e.store.UpdateBinding(ep.Generation, func(ep *endpoint.Endpoint) {
		ep.Binding = new(*ep.Binding)
		ep.Binding.Shim = &successor
	})
	if err != nil {
		return err
	}
	successorRecorded.Here()
	return e.replaceTun(ctx, ep, ns)
}

// replaceUsedTun replaces the TUN if a shim has had its descriptors: only deleting the device
// closes them all.
func (e *Engine) replaceUsedTun(ctx context.Context, ep endpoint.Endpoint) error {
	return e.withUsedTun(ctx, ep, e.replaceTun)
}

// finishTunReplacement makes the missing TUN of a bound endpoint that is between two shims. A BIND or
// ATTACH may have ended right after it had deleted the used TUN.
func (e *Engine) finishTunReplacement(ctx context.Context, ep endpoint.Endpoint) error {
	awaitsAttach := ep.Binding.Runtime == nil && !ep.Binding.NonceUsed
	if !awaitsAttach && e.liveness.activeCarrier(ctx, ep) != nil {
		return nil
	}
	return e.withUsedTun(ctx, ep, e.replaceMissingTun)
}

// withUsedTun runs step under the namespace's lock, if a shim has had the TUN's descriptors.
func (e *Engine) withUsedTun(
	ctx context.Context, ep endpoint.Endpoint, step func(context.Context, endpoint.Endpoint, *netns.Namespace) error,
) error {
	if !ep.TunUsed {
		return nil
	}
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return err
	}
	defer unlockNS()
	if ns == nil { // no ATTACH can get the TUN either
		return nil
	}
	return step(ctx, ep, ns)
}

func (e *Engine) replaceMissingTun(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	found, err := e.links.HasTun(ctx, ep, ns)
	if err != nil || found {
		return err
	}
	return e.replaceTun(ctx, ep, ns)
}

// replaceTun replaces the TUN, or makes a missing one. It finishes even if the caller disconnects.
func (e *Engine) replaceTun(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteBudget)
	defer cancel()
	e.usage.Save(ctx, ep)
	if err := e.links.RecreateTun(ctx, ep, ns); err != nil {
		return err
	}
	tunReplaced.Here()
	e.queue.Add(ep.Generation) // repairs the rest
	_, err := e.store.UpdateBinding(ep.Generation, func(ep *endpoint.Endpoint) {
		ep.TunUsed = false
		ep.SetFaults()
	})
	return err
}
