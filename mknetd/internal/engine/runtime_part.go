package engine

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// SetRuntimePart replaces the runtime's list, ports and limit, and returns the new record. list gets the locked
// endpoint. After an error, the endpoint has its old part.
func (e *Engine) SetRuntimePart(
	ctx context.Context, gen endpoint.Generation, list func(endpoint.Endpoint) (lists.List, error),
	ports []published.Port, limit *endpoint.Bandwidth, by endpoint.Process,
) (changed endpoint.Endpoint, change api.PolicyChange, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteBudget)
	defer cancel()
	err = e.withNamespace(ctx, gen, func(ep endpoint.Endpoint, ns *netns.Namespace) error {
		l, err := list(ep)
		if err != nil {
			return err
		}
		next, err := e.withRuntimePorts(ctx, withRuntimeLimit(ep, limit), ports)
		if err != nil {
			return err
		}
		changed, change, err = e.changePartLocked(ctx, ep, next, &l, ns)
		if err != nil {
			return err
		}
		if changed.List != ep.List || !samePortsAndLimit(ep, changed) {
			change.Results[0].Action = policydir.Changed
			logEvent(e.log, "runtime-part-changed", changed, by, slog.String("ports", strings.Join(changed.Ports, ",")))
		}
		if err := e.policy.KeepEdits(changed); err != nil {
			e.queue.Add(gen) // reconcile tries again
		}
		return e.host.EndConnections(ctx, ep, published.Without(published.Parse(ep.Ports), published.Parse(changed.Ports)))
	})
	return changed, change, err
}

// withRuntimeLimit returns the record with the runtime's limit, which may be nil. An operator's limit stays on top.
func withRuntimeLimit(ep endpoint.Endpoint, limit *endpoint.Bandwidth) endpoint.Endpoint {
	if ep.RuntimeBandwidth != nil {
		ep.RuntimeBandwidth = new(limitOrZero(limit))
	} else {
		ep.Bandwidth = limitOrZero(limit).OrNil()
	}
	return ep
}

// withRuntimePorts returns the record with the runtime's ports, and holds the new ones. An operator's ports stay open,
// and those that an operator has closed stay closed.
func (e *Engine) withRuntimePorts(
	ctx context.Context, ep endpoint.Endpoint, stated []published.Port,
) (endpoint.Endpoint, error) {
	if len(stated)+len(ep.RuntimePorts) == 0 {
		return ep, nil
	}
	if !ep.Mode.IsChild() || lists.IsJob(ep) {
		return ep, api.Errorf(api.InvalidArgument, "published: only a runtime's child or micro-VM takes these ports, "+
			"and %s is none", ep.Attachment)
	}
	have := published.Parse(ep.Ports)
	earlier := published.Parse(ep.RuntimePorts)
	revoked := published.Parse(ep.RevokedPorts)
	operators := published.Without(have, published.Without(earlier, published.Parse(ep.OperatorPorts)))
	stated = published.Reusing(stated, slices.Concat(earlier, revoked))
	open, err := e.holdPorts(ctx, ep, published.Without(stated, revoked), operators)
	if err != nil {
		return ep, err
	}
	closed := published.Without(stated, published.Without(stated, revoked))
	ep.Ports = published.Texts(slices.Concat(open, published.Without(operators, open)))
	ep.RuntimePorts = published.Texts(slices.Concat(open, closed))
	ep.OperatorPorts = published.Texts(operators)
	return ep, nil
}

// changePartLocked gives an endpoint the ports and the limit of next, and a list unless l is nil. After an error,
// it has the old ones. ns may be nil if only the ports change.
func (e *Engine) changePartLocked(
	ctx context.Context, ep, next endpoint.Endpoint, l *lists.List, ns *netns.Namespace,
) (endpoint.Endpoint, api.PolicyChange, error) {
	changed, change, err := e.applyPartLocked(ctx, ep, next, l, ns)
	if err == nil {
		return changed, change, nil
	}
	if errors.Is(err, links.ErrForeign) {
		err = api.Errorf(api.FailedPrecondition, "endpoint %s: %v", ep.Generation, err)
	}
	if l != nil {
		old, _ := lists.Of(ep) // l derives from it
		l = &old
	}
	_, _, undo := e.applyPartLocked(ctx, next, ep, l, ns)
	e.queue.Add(ep.Generation)
	return ep, change, withUndo(err, undo)
}

// applyPartLocked writes the record once, so the next mknetd completes the change after a crash. It removes qdiscs
// before that write, and makes qdiscs after it, so a crash leaves no qdisc that the record lacks.
func (e *Engine) applyPartLocked(
	ctx context.Context, from, next endpoint.Endpoint, l *lists.List, ns *netns.Namespace,
) (_ endpoint.Endpoint, change api.PolicyChange, _ error) {
	now, err := e.store.Get(next.Generation)
	limitDiffers := limitOrZero(from.Bandwidth) != limitOrZero(next.Bandwidth)
	portsDiffer := !slices.Equal(from.Ports, next.Ports)
	if limitDiffers && err == nil {
		e.usage.Save(ctx, now)
		err = e.links.LiftLimits(ctx, from, next, ns)
	}
	if portsDiffer && err == nil {
		err = admitLocalhost(next, next.Ports)
	}
	if err != nil {
		return now, change, err
	}
	var also func(*endpoint.Endpoint)
	if !samePortsAndLimit(now, next) {
		also = func(ep *endpoint.Endpoint) { copyPortsAndLimit(ep, next) }
	}
	if l != nil {
		now, change, err = e.setListLocked(now, policy.ListUpdate{List: *l, NewBase: true, Also: also}, ns)
	} else if also != nil {
		now, err = e.store.Update(next.Generation, also)
	}
	if err != nil {
		return now, change, err
	}
	if limitDiffers {
		err = e.applyLimit(ctx, now, ns)
	}
	if portsDiffer {
		err = errors.Join(err, e.ensureAll(ctx, now, e.policy.ObjectsOf(now)), e.host.Publish(ctx, now))
	}
	if err == nil { // last, because no other server may get a port that still has rules
		e.holder.keepOnly(now.Generation, published.Parse(now.Ports))
	}
	return now, change, err
}

func copyPortsAndLimit(to *endpoint.Endpoint, from endpoint.Endpoint) {
	to.Ports = from.Ports
	to.RuntimePorts = from.RuntimePorts
	to.OperatorPorts = from.OperatorPorts
	to.RevokedPorts = from.RevokedPorts
	to.Bandwidth = from.Bandwidth
	to.RuntimeBandwidth = from.RuntimeBandwidth
}

func samePortsAndLimit(a, b endpoint.Endpoint) bool {
	copied := a
	copyPortsAndLimit(&copied, b)
	return reflect.DeepEqual(a, copied)
}

// recordFirstPorts holds the ports of an ADD, and writes them into its ALLOCATING record.
func (e *Engine) recordFirstPorts(
	ctx context.Context, ep endpoint.Endpoint, words []string,
) (endpoint.Endpoint, error) {
	ports, err := published.ParseFlags(words)
	if err != nil {
		return ep, api.Errorf(api.InvalidArgument, "%v", err)
	}
	next, err := e.withRuntimePorts(ctx, ep, ports)
	if err != nil || len(ports) == 0 {
		return ep, err
	}
	recorded, err := e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { copyPortsAndLimit(ep, next) })
	if err != nil {
		e.holder.keepOnly(ep.Generation, nil)
		return ep, err
	}
	return recorded, nil
}
