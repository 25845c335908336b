package policy

import (
	"context"
	"maps"
	"slices"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// newFlowLog makes the record of flows, and lets the enforcer tell it each endpoint's rules.
func (m *Manager) newFlowLog(dp *datapath.Datapath) *flowlog.Log {
	log := flowlog.New(flowlog.Config{
		Open:        func() (flowlog.Kernel, error) { return dp.OpenRecords() },
		Resume:      dp.HasRecords(),
		SharedNames: dp.SharedNames,
		HasTLSRule:  dp.HasTLSRule,
		File:        m.cfg.Flows.File,
		FileBytes:   int64(m.cfg.Flows.FileMiB) << 20,
		Existing: func() []endpoint.Generation {
			all := slices.Collect(maps.Keys(m.store.Damaged()))
			for _, ep := range m.store.List() {
				all = append(all, ep.Generation)
			}
			return all
		},
	})
	m.enforcer.Record(func(entry enforcer.Endpoint, rules []spec.Rules) (uint32, bool) {
		if !m.isRecorded(entry, rules) {
			log.Unwatch(entry.ID, false)
			return 0, true
		}
		ep, err := m.store.Get(entry.Generation)
		if err != nil {
			return 0, false
		}
		return log.Watch(&ep, rules)
	})
	return log
}

func (m *Manager) isRecorded(ep enforcer.Endpoint, tiers []spec.Rules) bool {
	if m.cfg.Flows.Record != config.RecordSandboxes {
		return m.cfg.Flows.Record == config.RecordAll
	}
	return ep.Own != "" || slices.ContainsFunc(tiers, func(rules spec.Rules) bool {
		return rules.Reject || rules.Audit || rules.HasDomains()
	})
}

// Flows returns a page of flow records.
func (m *Manager) Flows(ctx context.Context, req api.FlowRequest) (api.FlowPage, error) {
	log, err := m.flowLog()
	if err != nil {
		return api.FlowPage{}, err
	}
	return log.Page(ctx, req, m.store.List)
}

// NetworkFlows passes on the flow records of a network's containers, also of ended ones.
func (m *Manager) NetworkFlows(ctx context.Context, network string, since time.Time, use func([]api.Flow)) error {
	log, err := m.flowLog()
	if err != nil {
		return err
	}
	return log.OfNetwork(ctx, network, since, use)
}

func (m *Manager) flowLog() (*flowlog.Log, error) {
	log := m.ebpf.flows.Load()
	switch {
	case m.cfg.Flows.Record == config.RecordNone:
		return nil, api.Errorf(api.FailedPrecondition,
			"this node records no flows: remove `flows.record: none` from the configuration and restart mknetd")
	case log == nil:
		return nil, api.Retryablef(api.Unavailable, "flow records need the eBPF data path: %v", m.datapathTrouble())
	}
	return log, nil
}

func (m *Manager) flowCauses() []api.HealthCause {
	if log := m.ebpf.flows.Load(); log != nil {
		if err := log.Trouble(); err != nil {
			return []api.HealthCause{{Code: "flow-records", Message: err.Error()}}
		}
	}
	return nil
}
