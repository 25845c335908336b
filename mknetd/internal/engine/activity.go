package engine

import (
	"context"
	"time"

	"mknet/spec/api"
)

// Activity returns the totals of all endpoints.
func (e *Engine) Activity(ctx context.Context) (api.ActivityList, error) {
	list := api.ActivityList{Time: time.Now()}
	flows := e.flows.Counts()
	for _, ep := range e.store.List() {
		a := api.Activity{
			Generation: ep.Generation,
			Attachment: ep.Attachment,
			Pod:        ep.Pod,
			Address:    ep.Address,
			Mode:       ep.Mode,
			Status:     ep.Status(),
			CreatedAt:  ep.CreatedAt,
			Flows:      flows[ep.Generation],
		}
		var err error
		a.Traffic, err = e.policy.Traffic(ep.Address)
		if err != nil {
			return api.ActivityList{}, err
		}
		if ep.Mode.HasShim() {
			if report, err := e.Counters(ctx, ep.Generation); err == nil { // else no shim has reported
				a.Shim = &report
			}
		}
		list.Endpoints = append(list.Endpoints, a)
	}
	return list, nil
}
