package engine

import (
	"context"
	"fmt"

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
	view, err := e.firewall.Check(ctx, all...)
	if err != nil {
		return out, fmt.Errorf("read the endpoints' firewall rules: %w", err)
	}
	add := func(gen endpoint.Generation, faults []endpoint.Fault) {
		e.counts.Found(metrics.ByDoctor, faults)
		for _, f := range faults {
			out.Differences = append(out.Differences, api.Difference{Fault: f, Generation: gen})
		}
	}
	add(endpoint.Generation{}, shared)
	for _, ep := range all {
		faults, err := e.faults(ctx, ep, false)
		if err != nil {
			if now, gone := e.store.Get(ep.Generation); gone != nil || now.State != endpoint.Ready || ep.State != endpoint.Ready {
				continue // an ADD or a DEL has changed the objects during the check
			}
			return out, err
		}
		add(ep.Generation, append(faults, view[ep.Generation]...))
	}
	orphans, err := e.orphans(ctx, all)
	if err != nil {
		return out, err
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
			Fault:  endpoint.Fault{Kind: o.kind, Object: o.name, Where: endpoint.InHost, Problem: "no record has it"},
			Orphan: true, Generation: o.generation,
		})
	}
	return out, nil
}
