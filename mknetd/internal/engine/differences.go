package engine

import (
	"context"
	"fmt"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"mknet/mknetd/internal/metrics"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Differences compares all kernel objects with their records, but repairs nothing. It
// does not lock endpoints, so running ADDs and DELs show differences too.
func (e *Engine) Differences(ctx context.Context) (api.Differences, error) {
	out := api.Differences{Differences: []api.Difference{}}
	all := e.store.List()
	shared, err := e.firewall.CheckShared(ctx)
	if err != nil {
		return out, fmt.Errorf("read the shared firewall rules: %w", err)
	}
	var view map[endpoint.Generation][]endpoint.Fault
	var orphans []orphan
	var checks errgroup.Group
	checks.Go(func() (err error) {
		view, err = e.firewall.Check(ctx, all...)
		if err != nil {
			return fmt.Errorf("read the endpoints' firewall rules: %w", err)
		}
		orphans, err = e.janitor.orphans(ctx, all)
		return err
	})
	faults := make([][]endpoint.Fault, len(all))
	workers := min(runtime.GOMAXPROCS(0), reconcileParallel)
	for first := range workers {
		checks.Go(func() (err error) {
			for i := first; i < len(all) && err == nil; i += workers {
				faults[i], err = e.faultsUnlocked(ctx, all[i].Generation)
			}
			return err
		})
	}
	if err := checks.Wait(); err != nil {
		return out, err
	}
	add := func(gen endpoint.Generation, faults []endpoint.Fault) {
		e.counts.Found(metrics.ByDoctor, faults)
		for _, f := range faults {
			d := api.Difference{Fault: f, Generation: gen, RepairError: e.repairError(gen, f)}
			out.Differences = append(out.Differences, d)
		}
	}
	add(endpoint.Generation{}, shared)
	for i, ep := range all {
		add(ep.Generation, append(faults[i], view[ep.Generation]...))
	}
	damaged := e.store.Damaged()
	for _, o := range orphans {
		if damaged[o.generation] != nil {
			continue // it stays until its DEL, and Health names the record
		}
		if _, err := e.store.Get(o.generation); err == nil {
			continue // a new ADD has made it meanwhile
		}
		out.Differences = append(out.Differences, api.Difference{
			Fault: endpoint.Fault{
				Kind:    o.kind,
				Object:  o.name,
				Where:   endpoint.InHost,
				Reason:  endpoint.Orphan,
				Problem: "no record has it",
			},
			Orphan:      true,
			RepairError: e.repairError(sharedObjects, endpoint.Fault{}),
			Generation:  o.generation,
		})
	}
	return out, nil
}

// repairError says why the last repair has left a fault, or returns an empty text if none has failed.
func (e *Engine) repairError(gen endpoint.Generation, f endpoint.Fault) string {
	if err, failed := e.failed.Load(gen); failed {
		return fmt.Sprint(err)
	}
	if ep, err := e.store.Get(gen); err == nil && slices.Contains(ep.Degraded, f.String()) {
		return "the repair has changed nothing"
	}
	if err, failed := e.failed.Load(sharedObjects); failed && f.Kind == kindRules { // it finds the wrong chains
		return fmt.Sprint(err)
	}
	return ""
}

// faultsUnlocked reads the record again, because the list of a full host is seconds old.
func (e *Engine) faultsUnlocked(ctx context.Context, gen endpoint.Generation) ([]endpoint.Fault, error) {
	ep, err := e.store.Get(gen)
	if err != nil {
		return nil, unlessNotFound(err)
	}
	faults, err := e.faults(ctx, ep, false)
	if err != nil {
		now, gone := e.store.Get(gen)
		if gone != nil || now.State != endpoint.Ready || ep.State != endpoint.Ready {
			return nil, nil // an ADD or a DEL has changed the objects during the check
		}
	}
	return faults, err
}
