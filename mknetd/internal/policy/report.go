package policy

import (
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/mknetd/internal/metrics"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Report adds the problems of policy and data path to the host's health. It does not wait for
// kernel work.
func (m *Manager) Report(h *api.Health) {
	add := func(limits bool, c api.HealthCause) {
		h.Causes = append(h.Causes, c)
		h.LimitsExisting = h.LimitsExisting || limits
	}
	if err := m.policiesUnknown(); err != nil {
		add(false, api.HealthCause{
			Code:    "policy-not-applied",
			Blocks:  true,
			Message: "no endpoint can start, and running ones keep their rules: " + err.Error(),
		})
	} else if err := m.DatapathTrouble(); err != nil {
		add(false, m.noDatapath(err))
	}
	if fault := m.rules.Fault(); fault != nil && m.rules.Unknown() == nil {
		add(false, api.HealthCause{Code: "policy-not-applied", Blocks: true, Message: brokenFolder(fault)})
	}
	for _, why := range m.policyTrouble() {
		add(true, api.HealthCause{Code: "policy-not-applied", Message: why})
	}
	if dp := m.Datapath(); dp != nil && dp.LacksFastPath() {
		add(false, api.HealthCause{Code: "no-fast-path", Message: "fastPath is on, but an uplink has no fast path"})
	}
	if dp := m.Datapath(); dp != nil {
		// A host without endpoints may wait for `ready` before it starts mknetd names.
		if err := dp.ProxyTrouble(); err != nil && (!m.ResolverIsGone() || len(m.store.List()) > 0) {
			text := "the proxy is closed to confined workloads: " + err.Error()
			add(true, api.HealthCause{Code: api.CauseProxyClosed, Message: text})
		}
	}
	if c := m.ebpf.collected.Load(); c != nil && len(c.Limited) > 0 {
		for _, ep := range m.store.List() {
			if slices.Contains(c.Limited, ep.Address) {
				text := fmt.Sprintf("%s (%s) has too many connections for its policy. Replies to new or idle ones may be dropped",
					ep.PodName(), ep.Address)
				args := endpoint.Args{"generation": ep.Generation.String()}
				add(true, api.HealthCause{Code: "flow-limit", Args: args, Mode: ep.Mode, Message: text})
			}
		}
	}
}

// noDatapath describes a data path that mknetd could not open.
func (m *Manager) noDatapath(err error) api.HealthCause {
	c := api.HealthCause{
		Code:    "no-data-path",
		Message: fmt.Sprintf("there is no eBPF data path (%v). Each resync tries again", err),
	}
	switch {
	case len(m.rules.Entries()) > 0:
		c.Blocks = true
		c.Message += ". No endpoint can start, because the policies cannot be enforced"
	case m.cfg.RequiresEBPF():
		c.Blocks = true
		c.Message += ". No endpoint can start. " + ebpfOptOut
	}
	return c
}

// Collect exports the counters of the eBPF programs.
func (m *Manager) Collect(to metrics.Scrape) {
	dp := m.Datapath()
	if dp == nil {
		return
	}
	outcomes, err := dp.Total()
	if err != nil {
		m.log.Error("read the counts of the data path", "err", err)
		return
	}
	for i, c := range outcomes {
		to.Send("mknet_datapath_packets_total", float64(c.Packets), datapath.Outcome(i).String())
		to.Send("mknet_datapath_bytes_total", float64(c.Bytes), datapath.Outcome(i).String())
	}
	reasons, err := dp.Policy().Reasons()
	if err != nil {
		m.log.Error("read the counts of policy", "err", err)
		return
	}
	to.Send("mknet_neighbour_drops_total", float64(reasons[flowring.Scan]))
	delete(reasons, flowring.Scan)
	for reason, packets := range reasons {
		to.Send("mknet_policy_packets_total", float64(packets), reason.String())
	}
	var c datapath.Collected
	if last := m.ebpf.collected.Load(); last != nil {
		c = *last
	}
	to.Send("mknet_policy_flow_entries", float64(c.Entries-c.Expired-c.Orphaned))
	to.Send("mknet_policy_flow_overflow_entries", float64(c.Overflow))
	to.Send("mknet_policy_flow_largest_share_ratio", c.Largest)
}
