package engine

import (
	"context"
	"slices"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/endpoint"
)

// TakeDefaultRoute gives a pod's link the default route of a family, unless the namespace has one.
func (e *Engine) TakeDefaultRoute(ctx context.Context, ep endpoint.Endpoint, f endpoint.Family) error {
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil || ns == nil {
		return err
	}
	defer unlockNS()
	return e.assignDefaultRoute(ctx, ep, f, ns)
}

// YieldDefaultRoute takes that route away from a pod's link. Its connections go on, because it first
// gets a route table for its own addresses.
func (e *Engine) YieldDefaultRoute(ctx context.Context, ep endpoint.Endpoint, f endpoint.Family) error {
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil || ns == nil {
		return err
	}
	defer unlockNS()
	if !ep.IP(f).MainDefault {
		return nil
	}
	if err := e.routeBySource(ctx, ep, ns); err != nil {
		return err
	}
	if err := e.links.RemoveMainDefault(ctx, ep, f, ns); err != nil {
		return err
	}
	_, err = e.recordDefaultRoute(ep, f, false)
	return err
}

// RouteBySource makes a pod's replies leave by the link that has their source address. An ADD does that for
// each link but the first.
func (e *Engine) RouteBySource(ctx context.Context, ep endpoint.Endpoint) error {
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil || ns == nil {
		return err
	}
	defer unlockNS()
	return e.routeBySource(ctx, ep, ns)
}

func (e *Engine) routeBySource(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	if ep.RouteTable == 0 {
		free, err := e.links.Survey(ns, "")
		if err != nil {
			return err
		}
		ep, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.RouteTable = free.RouteTable })
		if err != nil {
			return err
		}
	}
	return e.ensureAll(ctx, ep, ofLinks(e.links.SourceRouting(ep, ns)))
}

// reassignDefaultRoute gives the namespace's default route, which a deleted endpoint had, to
// another endpoint there. Lock the namespace first.
func (e *Engine) reassignDefaultRoute(
	ctx context.Context, gone endpoint.Endpoint, f endpoint.Family, ns *netns.Namespace,
) error {
	all := e.store.ByNamespace(gone.Namespace)
	i := slices.IndexFunc(all, func(ep endpoint.Endpoint) bool {
		return ep.Generation != gone.Generation && ep.State == endpoint.Ready && !ep.IP(f).IsZero() && ep.TakesDefault(f)
	})
	if i < 0 {
		return nil
	}
	return e.assignDefaultRoute(ctx, all[i], f, ns)
}

func (e *Engine) assignDefaultRoute(
	ctx context.Context, heir endpoint.Endpoint, f endpoint.Family, ns *netns.Namespace,
) error {
	if taken, err := e.links.HasDefaultRoute(ns, f); err != nil || taken { // by the pod's owner
		return err
	}
	heir, err := e.recordDefaultRoute(heir, f, true)
	if err != nil {
		return err
	}
	heirRecorded.Here()
	err = e.ensureAll(ctx, heir, ofLinks([]*links.Object{e.links.MainDefault(heir, f, ns)}))
	if err != nil && heir.Mode.IsPod() { // its owner may have renamed the interface, or set it down
		e.log.Warn("the pod has no default route now", "generation", heir.Generation.String(), "err", err)
		return nil
	}
	return err
}

func (e *Engine) recordDefaultRoute(ep endpoint.Endpoint, f endpoint.Family, has bool) (endpoint.Endpoint, error) {
	return e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) {
		if f == endpoint.IPv6 {
			ep.IPv6.MainDefault = has
		} else {
			ep.MainDefault = has
		}
	})
}
