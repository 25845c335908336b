package engine

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"mknet/spec/api"
	"mknet/spec/delqueue"
	"mknet/spec/endpoint"
)

const (
	// deferredEvery is how often mknetd looks for deferred DELs. mk-cni queues them
	// only if mknetd does not answer, so this usually reads an empty folder.
	deferredEvery    = time.Second
	deferredParallel = 8

	// deferredCaller stands for the mk-cni that has queued a DEL.
	deferredCaller = "deferred DEL"

	// maxDeferred is how many DELs may wait. Above it, mknetd refuses new ADDs, so that
	// an overloaded host can recover.
	maxDeferred = 256
)

// doDeferred runs the matching deferred DELs, and removes them from the queue when they
// are done or recorded.
func (e *Engine) doDeferred(ctx context.Context, match func(delqueue.Entry) bool) error {
	q, err := delqueue.Open(e.cfg.DeferredDir, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer q.Close()
	_ = q.Sweep() // unfinished files of a killed mk-cni
	items, err := q.Take(func(entry delqueue.Entry) bool { return e.meantForUs(entry) && match(entry) })
	e.deferredDels.Add(int64(len(items)))
	var g errgroup.Group
	g.SetLimit(deferredParallel)
	for _, it := range items {
		g.Go(func() error {
			defer e.deferredDels.Add(-1)
			if err := e.deferredDel(ctx, it.Entry); err != nil {
				return err
			}
			return q.Done(it)
		})
	}
	return errors.Join(err, g.Wait())
}

// deferredDel returns nil if the DEL is done, or if the endpoint's record says that it
// must be deleted.
func (e *Engine) deferredDel(ctx context.Context, entry delqueue.Entry) error {
	if entry.Obsolete(e.bootID) {
		return nil
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	req := entry.DeleteRequest()
	_, err := e.Delete(ctx, req, nil, endpoint.Process{Comm: deferredCaller})
	switch api.CodeOf(err) {
	case "", api.NotFound, api.StaleGeneration, api.StaleIdentity:
		return nil
	}
	ep, findErr := e.find(req.Selector, nil)
	if findErr == nil && (ep.State == endpoint.Deleting || ep.DeleteRequested != nil) {
		return nil // reconcile finishes it
	}
	return err
}

// tooManyDeferred returns an error if too many DELs are waiting.
func (e *Engine) tooManyDeferred() error {
	if n := e.deferredDels.Load(); n > maxDeferred {
		return api.Errorf(api.Unavailable,
			"%d deferred DELs wait, more than %d: they are done first (see mknet_deferred_dels; the queue is %s)",
			n, maxDeferred, e.cfg.DeferredDir)
	}
	return nil
}

// meantForUs returns true if the DEL is for this mknetd. For tests, a host may run
// another one on a different socket.
func (e *Engine) meantForUs(entry delqueue.Entry) bool {
	return entry.MeantFor("unix://" + e.cfg.Socket)
}

// finishDeletionOfAddresses completes the DELs of the endpoints that have the requested addresses.
// mk-cni reports a slow DEL as done, so the runtime may already start the successor.
func (e *Engine) finishDeletionOfAddresses(ctx context.Context, req api.CreateRequest) error {
	if req.IPAM != nil {
		req.Address = req.IPAM.Address.Addr()
	}
	if req.IPAM6 != nil {
		req.Address6 = req.IPAM6.Address.Addr()
	}
	return errors.Join(e.finishDeletionOf(ctx, req.Address), e.finishDeletionOf(ctx, req.Address6))
}

func (e *Engine) finishDeletionOf(ctx context.Context, wanted netip.Addr) error {
	holder, err := e.store.Get(e.addresses.Holder(wanted))
	if err != nil {
		return unlessNotFound(err)
	}
	ofAttachment := func(entry delqueue.Entry) bool { return entry.Attachment == holder.Attachment }
	if err := e.doDeferred(ctx, ofAttachment); err != nil {
		return stillDeleted(holder, err)
	}
	holder, unlock, err := e.lockEndpoint(ctx, holder.Generation) // waits for a running DEL
	if err != nil {
		return unlessNotFound(err)
	}
	defer unlock()
	if holder.State == endpoint.Ready {
		return nil // allocate refuses the address
	}
	return e.finishPreviousDelete(ctx, holder)
}
