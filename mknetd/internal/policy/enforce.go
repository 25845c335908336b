package policy

import (
	"errors"
	"fmt"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// openPolicy fills the policy maps and then switches all links to this process's
// programs. Until then the earlier programs enforce the earlier rules.
func (m *Manager) openPolicy(dp *datapath.Datapath) error {
	all := m.store.List() // with endpoints that are being deleted, because their link may still be up
	var endpoints []enforcer.Endpoint
	for _, ep := range all {
		endpoints = append(endpoints, m.enforcedEndpoint(ep))
	}
	kept, err := m.blockUnknown(dp)
	if err != nil {
		return err
	}
	if err := m.enforcer.Open(dp.Policy(), kept...); err != nil {
		return err
	}
	if err := m.withSourcesLocked(dp, func(set *spec.Set) error { return m.enforcer.Apply(set, endpoints) }); err != nil {
		return err
	}
	return dp.Activate(all)
}

// enforcedEndpoint describes an endpoint for package enforcer.
func (m *Manager) enforcedEndpoint(ep endpoint.Endpoint) enforcer.Endpoint {
	out := enforcer.Endpoint{
		Endpoint:   policydir.Subject(ep),
		ID:         datapath.Identity(ep.Generation),
		Generation: ep.Generation,
		Probes:     m.cfg.NodeProbes == endpoint.Allow,
		Own:        string(ep.Policy),
		Denied:     string(ep.Denied),
	}
	if ep.List != "" || ep.Denied != "" || len(m.cfg.Proxy) > 0 {
		out.Servers = m.dnsServers(ep)
	}
	if len(ep.Ports) > 0 && ep.Mode.IsChild() { // the list of a container has the rules for its ports
		out.Ports = published.Parse(ep.Ports)
		out.PortsAt = ep.Addresses()
	}
	if ep.IfName == "eth0" { // Kubernetes policies apply to a pod's first network
		out.Pod = ep.Pod.UID
		out.HadList = needsList(&ep)
	}
	return out
}

// policyStatus returns the enforcer's status. During a change it returns the last one
// instead of waiting.
func (m *Manager) policyStatus() (enforcer.Status, bool) {
	if m.Datapath() == nil {
		return enforcer.Status{}, false
	}
	if s, ok := m.enforcer.Status(); ok {
		m.ebpf.status.Store(&s)
	}
	if s := m.ebpf.status.Load(); s != nil {
		return *s, true
	}
	return enforcer.Status{}, true
}

// canEnforce returns an error if this host cannot enforce policies.
func (m *Manager) canEnforce() error {
	if m.Datapath() != nil {
		return nil
	}
	if err := m.policiesUnknown(); err != nil {
		return api.Errorf(api.FailedPrecondition, "%v", err)
	}
	return api.Errorf(api.FailedPrecondition, "policy cannot be enforced here: no eBPF data path: %v", m.DatapathTrouble())
}

// enforceLocked writes the documents' rules to the kernel. Hold changing.
func (m *Manager) enforceLocked() error {
	if m.Datapath() == nil && len(m.rules.Entries()) == 0 {
		return nil // nothing to enforce
	}
	if err := m.canEnforce(); err != nil {
		return err
	}
	return m.withSourcesLocked(m.Datapath(), m.enforcer.SetPolicies)
}

// collectEvery is how often mknetd removes entries of ended flows
// (mknetd/internal/kernel/datapath/POLICY.md, "Shares").
const collectEvery = 30 * time.Second

func (m *Manager) collectFlowsRegularly() {
	for wakeup.Sleep(m.ctx, collectEvery) {
		m.collectFlows()
	}
}

func (m *Manager) collectFlows() {
	dp := m.Datapath()
	if dp == nil {
		return
	}
	c, err := dp.Policy().Collect()
	if err != nil {
		m.log.Error("remove expired policy flows", "err", err)
		return
	}
	m.ebpf.collected.Store(&c)
}

// blockUnknown blocks the links without a usable record, because the new policy maps will
// have no rules for them. It spares and returns those that can inherit their rules.
func (m *Manager) blockUnknown(dp *datapath.Datapath) (kept []uint64, err error) {
	owned, err := m.links.Owned()
	if err != nil {
		return nil, err
	}
	damaged := m.store.Damaged()
	for _, o := range owned {
		if _, err := m.store.Get(o.Generation); err == nil || !o.IsHostLink() {
			continue
		}
		why := damaged[o.Generation]
		if why != nil && dp.Inherits() && !errors.As(why, new(*records.UnsupportedError)) {
			kept = append(kept, datapath.Identity(o.Generation))
			continue
		}
		if err := dp.Block(o.Name); err != nil {
			return nil, err
		}
		m.log.Warn("blocked an endpoint without a usable record",
			"generation", o.Generation.String(), "link", o.Name, "err", why)
	}
	return kept, nil
}

// Retry writes the rules that an earlier change could not write to the kernel.
func (m *Manager) Retry() error {
	if m.Datapath() == nil {
		return nil
	}
	if err := m.enforcer.Retry(); err != nil {
		return fmt.Errorf("policy: %w", err)
	}
	return nil
}
