package engine

import (
	"context"
	"maps"
	"slices"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/datapath"
	"mknet/mknetd/internal/enforcer"
	"mknet/mknetd/internal/flowlog"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// newFlowLog makes the record of flows, and lets the enforcer tell it each endpoint's rules.
func (e *Engine) newFlowLog(dp *datapath.Datapath) *flowlog.Log {
	log := flowlog.New(flowlog.Config{
		Open: func() (flowlog.Kernel, error) { return dp.OpenRecords() }, Resume: dp.HasRecords(), SharedNames: dp.SharedNames,
		File: e.cfg.Flows.File, FileBytes: int64(e.cfg.Flows.FileMiB) << 20,
		Existing: func() []endpoint.Generation {
			all := slices.Collect(maps.Keys(e.store.Damaged()))
			for _, ep := range e.store.List() {
				all = append(all, ep.Generation)
			}
			return all
		},
	})
	e.policy.Record(func(entry enforcer.Endpoint, rules []policy.Rules) (uint32, bool) {
		if !e.isRecorded(entry, rules) {
			log.Unwatch(entry.ID, false)
			return 0, true
		}
		ep, err := e.store.Get(entry.Generation)
		if err != nil {
			return 0, false
		}
		return log.Watch(&ep, rules)
	})
	return log
}

func (e *Engine) isRecorded(ep enforcer.Endpoint, tiers []policy.Rules) bool {
	if e.cfg.Flows.Record != config.RecordSandboxes {
		return e.cfg.Flows.Record == config.RecordAll
	}
	return ep.Own != "" || slices.ContainsFunc(tiers, func(rules policy.Rules) bool {
		return rules.Reject || slices.ContainsFunc(rules.List, func(r policy.Rule) bool { return len(r.Domains) > 0 })
	})
}

// Flows returns a page of flow records.
func (e *Engine) Flows(ctx context.Context, req api.FlowRequest) (api.FlowPage, error) {
	log := e.ebpf.flows.Load()
	switch {
	case e.cfg.Flows.Record == config.RecordNone:
		return api.FlowPage{}, api.Errorf(api.FailedPrecondition, "this node records no flows: remove `flows.record: none` from the configuration and restart mknetd")
	case log == nil:
		return api.FlowPage{}, api.Retryablef(api.Unavailable, "flow records need the eBPF data path: %v", e.datapathTrouble())
	}
	return log.Page(ctx, req, e.store.List)
}

func (e *Engine) flowCauses() []api.HealthCause {
	if log := e.ebpf.flows.Load(); log != nil {
		if err := log.Trouble(); err != nil {
			return []api.HealthCause{{Code: "flow-records", Message: err.Error()}}
		}
	}
	return nil
}
