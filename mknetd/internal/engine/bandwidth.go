package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func limitOrZero(limit *endpoint.Bandwidth) endpoint.Bandwidth {
	return *cmp.Or(limit, &endpoint.Bandwidth{})
}

// SetBandwidth replaces the limit of a READY endpoint. The zero value lifts it. After an error, the old limit holds.
// This is an operator's edit, which stays on top of the runtime's limit unless it is the same.
func (e *Engine) SetBandwidth(
	ctx context.Context, gen endpoint.Generation, limit endpoint.Bandwidth, by endpoint.Process,
) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteBudget)
	defer cancel()
	return e.withNamespace(ctx, gen, func(ep endpoint.Endpoint, ns *netns.Namespace) error {
		next := ep
		next.Bandwidth = limit.OrNil()
		next.RuntimeBandwidth = nil
		runtimes := limitOrZero(cmp.Or(ep.RuntimeBandwidth, ep.Bandwidth))
		if limit != runtimes && policy.HasRuntimePart(ep) {
			next.RuntimeBandwidth = &runtimes
		}
		if _, _, err := e.changePartLocked(ctx, ep, next, nil, ns); err != nil {
			return err
		}
		logEvent(e.log, "bandwidth-changed", next, by, slog.String("bandwidth", limit.String()))
		return nil
	})
}

// RenewLimits sets the qdiscs of all limits again, also inside pods. Call it before the first check: the last mknetd
// may have sized them differently, or died during a change.
func (e *Engine) RenewLimits(ctx context.Context) {
	for _, ep := range e.store.Select(func(ep *endpoint.Endpoint) bool { return ep.Bandwidth != nil }) {
		err := e.withNamespace(ctx, ep.Generation, func(ep endpoint.Endpoint, ns *netns.Namespace) error {
			return e.ensureLimit(ctx, ep, ns)
		})
		if err != nil && api.CodeOf(err) != api.FailedPrecondition { // reconcile deletes such an endpoint
			e.log.Warn("cannot set the bandwidth limit", "generation", ep.Generation.String(), "err", err,
				"name", records.Name(ep))
		}
	}
}

// withNamespace calls do while a READY endpoint and its namespace are locked.
func (e *Engine) withNamespace(
	ctx context.Context, gen endpoint.Generation, do func(endpoint.Endpoint, *netns.Namespace) error,
) error {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return err
	}
	defer unlock()
	if ep.State != endpoint.Ready {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is %s", gen, ep.State)
	}
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return err
	}
	defer unlockNS()
	if ns == nil {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace %s is gone", gen, ep.Namespace.Path)
	}
	return do(ep, ns)
}

// applyLimit makes the kernel follow the limit of a record.
func (e *Engine) applyLimit(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) (err error) {
	if dp := e.policy.Datapath(); dp != nil { // a pod with a limit takes no shortcut to other pods
		err = dp.Ensure(ep)
	}
	return errors.Join(err, e.ensureLimit(ctx, ep, ns))
}

func (e *Engine) ensureLimit(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	var errs []error
	for _, o := range ofLinks(e.links.Limits(ep, ns)) {
		if err := o.Ensure(ctx); err != nil {
			errs = append(errs, fmt.Errorf("make %s: %w", o, err))
		}
	}
	return errors.Join(errs...)
}
