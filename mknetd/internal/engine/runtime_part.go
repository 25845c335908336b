package engine

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"mknet/internal/linux/netns"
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
		changed, change, err = e.applyPartLocked(ctx, next, l, ns)
		if err != nil {
			old, _ := lists.Of(ep) // list has read it
			_, _, undo := e.applyPartLocked(ctx, ep, old, ns)
			e.queue.Add(gen)
			return withUndo(err, undo)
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

// applyPartLocked gives an endpoint a list, and the ports and the limit of next. One write of the record has all three,
// so the next mknetd completes the change after a crash.
func (e *Engine) applyPartLocked(
	ctx context.Context, next endpoint.Endpoint, l lists.List, ns *netns.Namespace,
) (endpoint.Endpoint, api.PolicyChange, error) {
	var change api.PolicyChange
	now, err := e.store.Get(next.Generation)
	if err != nil {
		return now, change, err
	}
	limitDiffers := limitOrZero(now.Bandwidth) != limitOrZero(next.Bandwidth)
	portsDiffer := !slices.Equal(now.Ports, next.Ports)
	if limitDiffers {
		e.usage.Save(ctx, now)
		err = e.links.LiftLimits(ctx, now, next, ns)
	}
	if portsDiffer && err == nil {
		err = admitLocalhost(next, next.Ports)
	}
	if err != nil {
		return now, change, err
	}
	update := policy.ListUpdate{List: l, NewBase: true}
	if !samePortsAndLimit(now, next) {
		update.Also = func(ep *endpoint.Endpoint) { copyPortsAndLimit(ep, next) }
	}
	changed, change, err := e.setListLocked(now, update, ns)
	if err != nil {
		return now, change, err
	}
	if limitDiffers {
		err = e.applyLimit(ctx, changed, ns)
	}
	if portsDiffer {
		return changed, change, errors.Join(err, e.applyPorts(ctx, changed))
	}
	e.holder.keepOnly(changed.Generation, published.Parse(changed.Ports)) // those of a failed change
	return changed, change, err
}

func copyPortsAndLimit(to *endpoint.Endpoint, from endpoint.Endpoint) {
	to.Ports = from.Ports
	to.RuntimePorts = from.RuntimePorts
	to.OperatorPorts = from.OperatorPorts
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
