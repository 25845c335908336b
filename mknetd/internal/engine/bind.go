package engine

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"log/slog"
	"os"
	"time"

	"mknet/internal/crash"
	"mknet/internal/linux/process"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var (
	bindRecorded   = crash.New("engine.bind-recorded")
	unbindRecorded = crash.New("engine.unbind-recorded")
)

// Bind binds a READY endpoint to a sandbox. The same sandbox can call again and gets a
// new nonce. Another sandbox is refused, unless the first one's shim has stopped carrying it.
func (e *Engine) Bind(
	ctx context.Context, req api.BindRequest, nsFile *os.File, peer endpoint.Process,
) (api.BindReply, error) {
	found, err := e.findOr(api.NotFound, req.Selector, nsFile)
	if err != nil {
		return api.BindReply{}, err
	}
	ep, unlock, err := e.lockEndpoint(ctx, found.Generation)
	if err != nil {
		return api.BindReply{}, err
	}
	defer unlock()
	gen := ep.Generation
	sandbox := req.Sandbox
	if err := bindable(ep); err != nil {
		return api.BindReply{}, err
	}
	// The request may have waited for the lock while its sender was killed.
	if peer.StartTime != 0 && !process.Lives(peer) {
		return api.BindReply{}, api.Errorf(api.FailedPrecondition, "endpoint %s: the caller, %s, has ended",
			gen, processName(peer))
	}
	another := ep.Binding == nil || ep.Binding.Sandbox != sandbox
	if another {
		if err := e.mayRebind(ctx, ep); err != nil {
			return api.BindReply{}, err
		}
		if err := e.replaceUsedTun(ctx, ep); err != nil {
			return api.BindReply{}, err
		}
	}
	nonce := newNonce()
	bound, err := e.store.UpdateBinding(gen, func(ep *endpoint.Endpoint) {
		binding := endpoint.Binding{Sandbox: sandbox, BoundAt: time.Now(), By: peer}
		if !another {
			binding = *ep.Binding
		}
		binding.NonceHash = hashOf(nonce)
		binding.NonceUsed = false
		ep.Binding = &binding
		ep.Parked = false
		ep.ParkedSandbox = endpoint.Sandbox{}
	})
	if err != nil {
		return api.BindReply{}, err
	}
	bindRecorded.Here()
	if another {
		logEvent(e.log, "bound", bound, peer, slog.String("sandbox", sandbox.String()))
		e.outages.updateAfter(e.ctx, gen, outageGrace) // its shim may never come
	}
	return api.BindReply{Endpoint: bound, Nonce: nonce}, nil
}

// bindable returns an error if no sandbox can have the endpoint now.
func bindable(ep endpoint.Endpoint) error {
	switch {
	case !ep.Mode.HasShim():
		return noTun(ep, "bind")
	case ep.State != endpoint.Ready:
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is %s, only a READY one can be bound",
			ep.Generation, ep.State)
	case ep.DeleteRequested != nil:
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is to be deleted, its DEL came at %s",
			ep.Generation, ep.DeleteRequested.Format(time.RFC3339))
	}
	return nil
}

// mayRebind returns an error if the bound sandbox may still be in use.
func (e *Engine) mayRebind(ctx context.Context, ep endpoint.Endpoint) error {
	b := ep.Binding
	if b == nil {
		return nil
	}
	if b.Shim == nil {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is bound to the child %s (since %s, by %s): UNBIND that one first",
			ep.Generation, b.Sandbox, b.BoundAt.Format(time.RFC3339), processName(b.By))
	}
	if shim := e.liveness.activeCarrier(ctx, ep); shim != nil {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is bound to the child %s and its %s is alive: stop it or UNBIND first",
			ep.Generation, b.Sandbox, processName(*shim))
	}
	return nil
}

// Unbind ends a binding. It replaces the TUN, because a process may still have it open, or runs a
// postponed DEL. It returns after the end of a mk-shim, unless that is the caller.
func (e *Engine) Unbind(
	ctx context.Context, gen endpoint.Generation, req api.UnbindRequest, peer endpoint.Process,
) error {
	// Finish even if the caller disconnects, so that the TUN is never half replaced.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteBudget)
	defer cancel()
	ep, unlock, err := e.lockUnlessEvicted(ctx, gen, peer)
	if errors.Is(err, errEvicted) {
		return nil
	}
	if err != nil {
		return err
	}
	defer unlock()
	if ep.Binding == nil {
		return e.replaceUsedTun(ctx, ep) // an earlier UNBIND may have failed after its write
	}
	if ep.Binding.Sandbox != req.Sandbox {
		return boundToAnother(ep, req.Sandbox)
	}
	if ep.DeleteRequested != nil {
		return e.removeLocked(ctx, ep, peer, "deleteRequested")
	}
	if liveShim(ep) != nil && namespaceUnreachable(ctx, ep) { // mknetd cannot replace the TUN there
		return e.removeLocked(ctx, ep, peer, "its namespace is gone")
	}
	evicted := e.evictor.beginEviction(ep, peer)
	defer e.evictor.finishEviction(evicted, endWait)
	// Update the record first. The shim reads it when its queue fails, and binds again if the
	// record still names it. After a crash, TunUsed makes reconcile replace the TUN.
	undoesFailedJoin := ep.Binding.Carrier() == nil && process.IsShim(peer)
	unbound, err := e.store.UpdateBinding(gen, func(ep *endpoint.Endpoint) {
		ep.Binding = nil
		ep.Parked = !undoesFailedJoin
		if ep.Parked {
			ep.ParkedSandbox = req.Sandbox
		}
	})
	if err != nil {
		return err
	}
	unbindRecorded.Here()
	e.outages.update(e.ctx, gen)
	logEvent(e.log, "unbound", unbound, peer, slog.String("sandbox", ep.Binding.Sandbox.String()))
	if err := e.replaceUsedTun(ctx, unbound); err != nil {
		e.queue.AddAfter(gen, firstRetry)
		return err
	}
	return nil
}

// boundToAnother reports that the endpoint is not bound to the caller's sandbox.
func boundToAnother(ep endpoint.Endpoint, callers endpoint.Sandbox) error {
	return api.Errorf(api.StaleGeneration, "endpoint %s: is bound to the child %s, not to %s",
		ep.Generation, ep.Binding.Sandbox, callers)
}

func hashOf(nonce string) string {
	sum := sha256.Sum256([]byte(nonce))
	return hex.EncodeToString(sum[:])
}

func newNonce() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails since Go 1.24
	return hex.EncodeToString(b[:])
}

func sameProcess(a, b endpoint.Process) bool { return a.PID == b.PID && a.StartTime == b.StartTime }

// evictedEvery is how often a waiting UNBIND of a mk-shim reads the record.
const evictedEvery = 20 * time.Millisecond

// errEvicted means that the endpoint was taken from the caller while that waited for the lock.
var errEvicted = errors.New("the caller is not the endpoint's shim any more")

// lockUnlessEvicted is lockEndpoint for an UNBIND. A mk-shim that got SIGTERM may send that during its
// eviction, and then the holder of the lock waits for the shim's end.
func (e *Engine) lockUnlessEvicted(
	ctx context.Context, gen endpoint.Generation, caller endpoint.Process,
) (endpoint.Endpoint, func(), error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, evictedEvery)
		ep, unlock, err := e.lockEndpoint(attempt, gen)
		timedOut := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil || !timedOut {
			return ep, unlock, err
		}
		if !mayBeShimOf(ep, caller) && process.IsShim(caller) {
			return ep, nil, errEvicted
		}
	}
}

// mayBeShimOf returns false if the endpoint is unbound, being deleted, or has another shim.
func mayBeShimOf(ep endpoint.Endpoint, p endpoint.Process) bool {
	if ep.State != endpoint.Ready || ep.Binding == nil {
		return false
	}
	return ep.Binding.Shim == nil || sameProcess(*ep.Binding.Shim, p)
}
