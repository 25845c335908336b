package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"strings"

	"mknet/internal/crash"
	"mknet/internal/delqueue"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var (
	allocatingRecorded = crash.New("engine.allocating-recorded")
	readyRecorded      = crash.New("engine.ready-recorded")
)

// Create makes an endpoint (CNI ADD): it takes an address, records ALLOCATING, makes
// all objects, and records READY. If a step fails or panics, it undoes the others before it
// returns, even if the caller is gone.
func (e *Engine) Create(
	ctx context.Context, req api.CreateRequest, nsFile *os.File, peer endpoint.Process,
) (endpoint.Endpoint, error) {
	ns, err := openNamespace(nsFile, req.NetnsPath)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, netns.ErrNotNamespace) {
		err = api.Errorf(api.InvalidArgument, "%v (pass a network namespace as a descriptor or as netnsPath)", err)
	}
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	defer ns.Close()
	return e.createIn(ctx, req, ns, endpoint.NewGeneration(), peer, e.objects)
}

// createIn is Create for an open namespace. gen is the new endpoint's generation, and objects lists what to make.
func (e *Engine) createIn(
	ctx context.Context, req api.CreateRequest, ns *netns.Namespace, gen endpoint.Generation, peer endpoint.Process,
	objects objectLister,
) (endpoint.Endpoint, error) {
	var none endpoint.Endpoint
	e.allocator.setDefaults(&req)
	if err := req.Validate(); err != nil { // once more, because the mode is known now
		return none, err
	}
	ctx, cancel := context.WithTimeout(ctx, createBudget+req.LoadTime())
	defer cancel()
	if err := e.finishDeletions(ctx, req.Attachment, ns.ID()); err != nil {
		return none, err
	}
	if err := e.finishDeletionOfAddresses(ctx, req); err != nil {
		return none, err
	}
	unlock, err := e.attachments.lock(ctx, req.Attachment)
	if err != nil {
		return none, busy("attachment "+req.Attachment.String(), err)
	}
	defer unlock()
	if old, err := e.store.ByAttachment(req.Attachment); err == nil {
		if req.RequestID != "" && req.RequestID == old.RequestID && old.State == endpoint.Ready {
			return old, nil // the caller repeats a successful call
		}
		if err := e.finishPreviousDelete(ctx, old); err != nil {
			return none, err
		}
	}
	if err := e.policy.AwaitDocuments(ctx); err != nil {
		return none, err
	}
	if refusals := hostRefusals(e.deferred, e.policy); len(refusals) > 0 {
		return none, refusals[0].err
	}

	// One attachment at a time, because attachments of a namespace share route tables
	// and names.
	unlockNS, err := e.namespaces.lock(ctx, ns.ID().Cookie)
	if err != nil {
		return none, busy("namespace "+ns.String(), err)
	}
	defer unlockNS()

	if req.Mode.IsChild() {
		var over func()
		ctx, over = e.firewall.Expect(ctx)
		defer over()
	}
	free, err := e.survey(ctx, ns, req.IfName)
	if errors.Is(err, links.ErrExists) {
		return none, api.Errorf(api.AlreadyExists, "%v", err)
	}
	if err != nil {
		return none, err
	}
	ep, err := e.allocator.newRecord(req, ns, gen, free)
	if err != nil {
		return none, err
	}
	ep, err = e.allocator.allocate(ctx, ep, req, free)
	if err != nil {
		return none, err
	}
	allocatingRecorded.Here()
	logEvent(e.log, "allocating", ep, peer)
	ep, err = e.recordFirstPorts(ctx, ep, req.Published)
	if err != nil {
		return none, e.undo(ctx, ep, ns, err)
	}
	ready, err := e.buildOrUndo(ctx, ep, ns, objects)
	if err != nil {
		return none, err
	}
	if !usesUplink(ready, e.host.Uplink()) {
		e.queue.Add(ready.Generation) // the uplink has changed during the ADD
	}
	e.logCreated(ready, peer)
	return ready, nil
}

// survey finds free names in a locked namespace. If some are taken, it first removes the leftovers of children
// that have no record.
func (e *Engine) survey(ctx context.Context, ns *netns.Namespace, ifName string) (links.FreeNames, error) {
	free, err := e.links.Survey(ns, ifName)
	if err == nil && free.RouteTable == links.RouteTableBase {
		return free, nil
	}
	if err := e.links.RemoveLeftovers(ctx, ns, e.store.ByNamespace(ns.ID())); err != nil {
		return free, fmt.Errorf("namespace %s: %w", ns, err)
	}
	return e.links.Survey(ns, ifName)
}

func (e *Engine) logCreated(ready endpoint.Endpoint, peer endpoint.Process) {
	if ready.Mode.IsChild() && len(ready.DNS.Nameservers) == 0 {
		e.log.Warn("the child gets no DNS server until the host names one that it can reach: set resolver.nameservers",
			"endpoint", ready.Attachment.String(), "name", records.Name(ready))
	}
	for _, line := range lists.Inheritance(ready) {
		e.log.Warn("an operator's edits outlast the earlier endpoint", "endpoint", ready.Attachment.String(),
			"inherited", line, "name", records.Name(ready))
	}
	attrs := []slog.Attr{slog.String("netns", ready.Namespace.Path), slog.String("address", ready.Address.String())}
	if ready.DualStack() {
		attrs = append(attrs, slog.String("address6", ready.IPv6.Address.String()))
	}
	logEvent(e.log, "created", ready, peer, attrs...)
}

// finishDeletions completes earlier DELs of the attachment and in its namespace.
func (e *Engine) finishDeletions(ctx context.Context, att endpoint.Attachment, ns endpoint.Namespace) error {
	if err := e.deferred.tooMany(); err != nil {
		return err
	}
	if err := e.waitCleared(ctx); err != nil {
		return err
	}
	ofAttachment := func(entry delqueue.Entry) bool { return entry.Attachment == att }
	if err := e.deferred.run(ctx, ofAttachment, e.deferredDel); err != nil {
		return api.Retryablef(api.Unavailable, "attachment %s: its deferred DEL comes first: %v", att, err)
	}
	for _, other := range e.store.ByNamespace(ns) { // it may still use the new interface's name
		if other.State == endpoint.Deleting {
			if err := e.reconcile(ctx, other.Generation); err != nil {
				return stillDeleted(other, err)
			}
		}
	}
	return nil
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
	if err := e.deferred.run(ctx, ofAttachment, e.deferredDel); err != nil {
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

// waitCleared waits until the start has removed all orphans. Otherwise it would remove
// new objects too.
func (e *Engine) waitCleared(ctx context.Context) error {
	select {
	case <-e.cleared:
		return nil
	case <-ctx.Done():
		return busy("the start of mknetd", context.Cause(ctx))
	}
}

// finishPreviousDelete finishes the deletion of the attachment's earlier endpoint. It returns an
// error if that endpoint is READY.
func (e *Engine) finishPreviousDelete(ctx context.Context, old endpoint.Endpoint) error {
	switch {
	case old.State != endpoint.Ready:
		if err := e.removeLocked(ctx, old, endpoint.Process{}, "its ADD was not finished"); err != nil {
			return stillDeleted(old, err)
		}
		return nil
	case old.DeleteRequested != nil:
		return api.Retryablef(api.FailedPrecondition, "attachment %s: its endpoint %s is to be deleted and still has a shim",
			old.Attachment, old.Generation)
	}
	return api.Errorf(api.AlreadyExists, "attachment %s already has the endpoint %s (DEL comes first)",
		old.Attachment, old.Generation)
}

func stillDeleted(old endpoint.Endpoint, err error) error {
	return &api.Error{
		Code:      api.FailedPrecondition,
		Retryable: true,
		Message: fmt.Sprintf("attachment %s: the earlier endpoint %s is still being deleted",
			old.Attachment, old.Generation),
		Details: strings.Split(err.Error(), "\n"),
	}
}

// objectLister lists the objects that an ADD makes.
type objectLister func(endpoint.Endpoint, *netns.Namespace) []kernel.Object

// buildOrUndo takes an endpoint from ALLOCATING to READY, or removes it.
func (e *Engine) buildOrUndo(
	ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace, objects objectLister,
) (endpoint.Endpoint, error) {
	var planned []kernel.Object
	err := e.recovered(ctx, func(context.Context) error {
		planned = objects(ep, ns)
		return nil
	})
	if err != nil {
		return ep, e.undoPlan(ep, err)
	}
	ready, err := e.build(ctx, ep, planned)
	if err != nil {
		return ep, e.undo(ctx, ep, ns, err)
	}
	return ready, nil
}

// build makes all objects of the endpoint and records READY.
func (e *Engine) build(ctx context.Context, ep endpoint.Endpoint, objects []kernel.Object) (endpoint.Endpoint, error) {
	e.host.RefreshPorts(ctx)
	err := e.host.UnpublishInherited(ctx, ep)
	if err == nil {
		err = e.ensureAll(ctx, ep, objects)
	}
	switch {
	case errors.Is(err, links.ErrExists):
		return ep, api.Errorf(api.AlreadyExists, "endpoint %s: %v", ep.Attachment, err)
	case errors.Is(err, firewall.ErrBusy):
		return ep, api.Retryablef(api.Unavailable, "endpoint %s: %v", ep.Attachment, err)
	case err != nil:
		return ep, fmt.Errorf("endpoint %s: %w", ep.Attachment, err)
	}
	ready, err := e.store.MarkReady(ep.Generation)
	if err != nil {
		return ep, err
	}
	readyRecorded.Here()
	if len(ready.RuntimePorts) > 0 { // only a READY endpoint gets rules for its ports
		if err := e.host.Publish(ctx, ready); err != nil {
			return ep, fmt.Errorf("endpoint %s: publish its ports: %w", ep.Attachment, err)
		}
	}
	if err := context.Cause(ctx); err != nil {
		// The caller does not know the endpoint, so it would never delete it.
		return ep, api.Retryablef(api.Unavailable, "endpoint %s: its caller is gone, or has run out of time: %v",
			ep.Attachment, err)
	}
	return ready, nil
}

// undo rolls back a failed ADD and returns the cause, with any errors of the undo. If
// objects are left, the record stays DELETING and mknetd tries again.
func (e *Engine) undo(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackBudget)
	defer cancel()
	err := e.beginDelete(ep, endpoint.Process{}, "its ADD failed")
	if err == nil {
		err = e.removeObjects(ctx, ep, ns)
	}
	if err == nil {
		err = e.removeRecord(ep)
	}
	if err != nil {
		e.queue.AddAfter(ep.Generation, firstRetry)
	}
	return withUndo(cause, err)
}

// undoPlan rolls back an ADD that could not list its objects, and so has made none. undo would list them again.
func (e *Engine) undoPlan(ep endpoint.Endpoint, cause error) error {
	cause = fmt.Errorf("endpoint %s: list its objects: %w", ep.Attachment, cause)
	if err := e.beginDelete(ep, endpoint.Process{}, "its ADD failed"); err != nil {
		return withUndo(cause, err)
	}
	return withUndo(cause, e.removeRecord(ep))
}

// withUndo adds the undo's error to the cause, and keeps the cause's error code.
func withUndo(cause, undo error) error {
	if undo == nil {
		return cause
	}
	return errors.Join(cause, fmt.Errorf("undo (will be tried again): %w", undo))
}
