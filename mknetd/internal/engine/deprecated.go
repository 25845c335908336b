package engine

// This file has the reads that only package compat needs.

import (
	"context"

	"mknet/spec/api"
)

// Objects lists the kernel objects that the records ask for.
func (e *Engine) Objects(ctx context.Context) (items []api.InventoryItem, err error) {
	for _, ep := range e.store.List() {
		ns, err := reopen(ctx, ep)
		if err != nil {
			return nil, err
		}
		for _, o := range e.objects(ep, ns) {
			items = append(items, api.InventoryItem{
				Kind:       o.Kind,
				Object:     o.Name,
				Where:      o.Where,
				Generation: ep.Generation,
				Status:     api.Recorded,
			})
		}
		if ns != nil {
			ns.Close()
		}
	}
	return items, nil
}
