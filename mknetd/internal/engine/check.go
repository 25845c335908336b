package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"

	"mknet/internal/crash"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/metrics"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var (
	repaired         = crash.New("engine.repaired")
	degradedRecorded = crash.New("engine.degraded-recorded")
)

// Check compares all kernel objects of an endpoint with its record (CNI CHECK).
func (e *Engine) Check(ctx context.Context, gen endpoint.Generation, sel api.Selector) (api.CheckReply, error) {
	sel.Generation = gen
	if _, err := e.find(sel, nil); err != nil {
		return api.CheckReply{}, err
	}
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return api.CheckReply{}, err
	}
	defer unlock()
	if sel.Namespace != nil && !ep.Namespace.Same(*sel.Namespace) {
		return api.CheckReply{}, api.Errorf(api.StaleIdentity, "endpoint %s: is in another namespace (%s) than the one given",
			gen, ep.Namespace.Path)
	}
	if ep.State != endpoint.Ready {
		return api.CheckReply{}, api.Errorf(api.FailedPrecondition, "endpoint %s: is %s", gen, ep.State)
	}
	ep, wired, err := e.followPodLocked(ctx, ep)
	if err != nil {
		return api.CheckReply{}, err
	}
	faults, err := e.faults(ctx, ep, true)
	if err != nil {
		return api.CheckReply{}, err
	}
	if wired {
		inside, err := e.checkPodInside(ctx, ep)
		if err != nil {
			return api.CheckReply{}, err
		}
		faults = append(faults, inside...)
	}
	// A failed probe does not count: a runtime may replace a pod that fails CHECK, which would not end the outage.
	if ep.OutageStep() != "" {
		ep.SetFaults()
	} else if len(faults) == 0 && len(ep.Degraded) > 0 { // fixed since the last reconcile
		ep.SetFaults()
		e.queue.Add(gen)
	}
	shared, err := e.firewall.CheckShared(ctx)
	if err != nil {
		return api.CheckReply{}, err
	}
	faults = append(faults, shared...)
	faults = append(faults, e.outages.deadShim(e.ctx, ep)...)
	e.counts.Found(metrics.ByCheck, faults)
	return api.CheckReply{Endpoint: ep, Faults: faults}, nil
}

// faults checks the reconciled objects of an endpoint. rules: also its firewall rules.
func (e *Engine) faults(ctx context.Context, ep endpoint.Endpoint, rules bool) (_ []endpoint.Fault, err error) {
	faults := []endpoint.Fault{}
	var ns *netns.Namespace
	if !ep.Mode.IsPod() || e.links.LinkGone(ep) {
		ns, err = reopen(ctx, ep)
		if err != nil {
			return nil, err
		}
		if ns == nil {
			faults = append(faults, namespaceMissing(ep))
		} else {
			defer ns.Close()
		}
	}
	skip := func(o kernel.Object) bool { return o.Kind == kindRules && !rules }
	found, err := checkAll(ctx, slices.DeleteFunc(e.reconciledObjects(ep, ns), skip))
	return append(faults, found...), err
}

func checkAll(ctx context.Context, all []kernel.Object) (faults []endpoint.Fault, _ error) {
	for _, o := range all {
		found, err := o.Check(ctx)
		if err != nil {
			return faults, fmt.Errorf("check %s: %w", o, err)
		}
		faults = append(faults, found...)
	}
	return faults, nil
}

func namespaceMissing(ep endpoint.Endpoint) endpoint.Fault {
	return endpoint.Fault{
		Kind:    "netns",
		Object:  ep.Namespace.Path,
		Where:   endpoint.InHost,
		Reason:  endpoint.Missing,
		Problem: "missing",
		Inspect: "ip netns list",
	}
}

// degrade updates the list of faults in the record of a READY endpoint.
func (e *Engine) degrade(ep endpoint.Endpoint, faults []endpoint.Fault) error {
	next := ep
	next.SetFaults(faults...)
	keepsOutage := len(faults) == 0 && ep.OutageStep() != "" && e.cfg.AuditInterval > 0 // only the prober ends it
	sameCauses := reflect.DeepEqual(next.DegradedCauses, ep.DegradedCauses)
	if keepsOutage || (sameCauses && slices.Equal(next.Degraded, ep.Degraded)) {
		return nil
	}
	updated, err := e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.SetFaults(faults...) })
	if err != nil {
		return err
	}
	degradedRecorded.Here()
	if len(faults) > 0 {
		e.log.Warn("endpoint is degraded", "generation", ep.Generation.String(), "faults", updated.Degraded,
			"name", records.Name(ep))
	} else {
		logEvent(e.log, "healthy", updated, endpoint.Process{})
	}
	return nil
}

// repair makes missing and wrong objects again, except devices, because a running shim
// has them open. It returns the remaining faults, and an error if another try may help.
// rules: also check the firewall rules.
func (e *Engine) repair(
	ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace, rules bool,
) (left []endpoint.Fault, err error) {
	var errs []error
	unguarded := false
	for i, o := range e.reconciledObjects(ep, ns) {
		if o.Kind == kindRules && !rules {
			continue
		}
		found, err := o.Check(ctx)
		if err != nil {
			left = append(left, endpoint.Fault{
				Kind:    o.Kind,
				Object:  o.Name,
				Where:   o.Where,
				Reason:  endpoint.CheckFailed,
				Problem: err.Error(),
			})
			errs = append(errs, fmt.Errorf("check %s: %w", o, err))
			break
		}
		if len(found) == 0 {
			continue
		}
		e.counts.Found(metrics.ByAudit, found)
		if o.Device || (unguarded && setsHostLinkUp(o)) {
			left = append(left, found...)
			continue
		}
		err = o.Ensure(ctx)
		e.counts.Repaired(o.Kind, err)
		repaired.At(crashLabel(i, o))
		if err != nil {
			left = append(left, found...)
			unguarded = unguarded || o.Guard
			errs = append(errs, fmt.Errorf("repair %s: %w", o, err))
			continue
		}
		was := found[0].Problem
		found, err = o.Check(ctx)
		if err != nil {
			errs = append(errs, fmt.Errorf("check %s again: %w", o, err))
		}
		left = append(left, found...)
		if len(found) == 0 {
			e.objectEvent(slog.LevelInfo, "repaired", ep, o, slog.String("was", was))
		} else if slices.Contains(ep.Degraded, found[0].String()) {
			continue // it has outlasted two repairs, so it waits for the next round
		}
		// Check again soon: after deleting an address, the kernel also deletes routes
		// with this source, but a little later and without a message.
		e.queue.AddAfter(ep.Generation, firstRetry)
	}
	return left, errors.Join(errs...)
}
