package engine

import (
	"context"
	"slices"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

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
		e.log.Warn("the pod has no default route now", "generation", heir.Generation.String(), "err", err,
			"name", records.Name(heir))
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
