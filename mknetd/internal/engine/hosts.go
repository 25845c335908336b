package engine

import (
	"context"
	"errors"
	"log/slog"

	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/records"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// hostsFollower gives running lists the host's /etc/hosts. It locks an attachment for the change, but never waits for
// that lock. Only one goroutine may use it.
type hostsFollower struct {
	log         *slog.Logger
	store       recordReader
	attachments *keyedLocks[endpoint.Attachment]
	policy      interface {
		SetList(endpoint.Endpoint, policy.ListUpdate) (endpoint.Endpoint, api.PolicyChange, error)
	}

	seen    *allowlist.Hosts // the version of the last call
	applied *allowlist.Hosts // the version that all running lists have
}

// follow compiles all lists again after a start, and after each change of /etc/hosts. It acts only if two
// calls find the same version, so that a half-written file ends no connection.
func (h *hostsFollower) follow(ctx context.Context, now *allowlist.Hosts) (failed error) {
	stable := now == h.seen
	h.seen = now
	if !stable || now == h.applied {
		return nil
	}
	complete := true
	for _, ep := range h.store.Select(func(ep *endpoint.Endpoint) bool { return ep.List != "" }) {
		unlock, held := h.attachments.tryLock(ep.Attachment)
		if held != nil { // the next call finds it again
			complete = false
			continue
		}
		failed = errors.Join(failed, withName(ep, h.recompileLocked(ctx, ep.Generation)))
		unlock()
	}
	if complete && failed == nil {
		h.applied = now
	}
	return failed
}

// recompileLocked derives an endpoint's policy from its list again. It returns only errors that may pass.
func (h *hostsFollower) recompileLocked(ctx context.Context, gen endpoint.Generation) error {
	ep, err := h.store.Get(gen)
	if err != nil || ep.State != endpoint.Ready || ctx.Err() != nil {
		return unlessNotFound(err)
	}
	l, err := lists.Of(ep)
	if err != nil {
		h.log.Warn("a list cannot follow /etc/hosts", "endpoint", ep.Attachment.String(), "err", err,
			"name", records.Name(ep))
		return nil
	}
	changed, _, err := h.policy.SetList(ep, policy.ListUpdate{List: l, NewBase: true, IfChanged: true})
	if api.CodeOf(err) == api.InvalidArgument {
		h.log.Warn("a list cannot follow /etc/hosts", "endpoint", ep.Attachment.String(), "err", err,
			"name", records.Name(ep))
		return nil
	}
	if changed.Policy != ep.Policy {
		logEvent(h.log, "policy-changed", changed, endpoint.Process{})
	}
	return err
}
