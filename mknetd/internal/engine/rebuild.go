package engine

import (
	"context"

	"golang.org/x/sync/errgroup"

	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// Rebuild makes the rules and programs of all endpoints during an upgrade, and returns when they
// are in force. The caller drops the endpoints' packets meanwhile. So no forbidden flow can
// begin, and open connections keep their conntrack entries, unlike in a repair.
func (e *Engine) Rebuild(ctx context.Context) error {
	if err := e.policy.Unenforced(); err != nil {
		return err
	}
	e.host.ForgetGaps()
	var g errgroup.Group
	g.SetLimit(reconcileParallel)
	for _, ep := range e.store.List() {
		g.Go(func() error {
			// The shared rules and the policy guard it already, so it must not hold up the others.
			if err := e.rebuildOne(ctx, ep); err != nil {
				e.log.Warn("cannot repair the endpoint yet, trying again", "generation", ep.Generation.String(), "err", err,
					"name", records.Name(ep))
			}
			return ctx.Err()
		})
	}
	return g.Wait()
}

func (e *Engine) rebuildOne(ctx context.Context, ep endpoint.Endpoint) error {
	if ep.State != endpoint.Ready {
		return nil
	}
	ep, ns, unlock, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return err
	}
	defer unlock()
	_, err = e.repair(ctx, ep, ns, true)
	return err
}
