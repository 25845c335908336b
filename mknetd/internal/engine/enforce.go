package engine

import (
	"time"

	"mknet/mknetd/internal/datapath"
	"mknet/mknetd/internal/enforcer"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Policy returns the enforcer. Package cluster sends it the rules from Kubernetes.
func (e *Engine) Policy() *enforcer.Enforcer { return e.policy }

// openPolicy fills the policy maps and then switches all links to this process's
// programs. Until then the earlier programs enforce the earlier rules.
func (e *Engine) openPolicy(dp *datapath.Datapath) error {
	all := e.store.List() // with endpoints that are being deleted, because their link may still be up
	var endpoints []enforcer.Endpoint
	for _, ep := range all {
		endpoints = append(endpoints, e.enforcedEndpoint(ep))
	}
	kept, err := e.blockUnknown(dp)
	if err != nil {
		return err
	}
	if err := e.policy.Open(dp.Policy(), kept...); err != nil {
		return err
	}
	if err := e.withSourcesLocked(func(set *policy.Set) error { return e.policy.Apply(set, endpoints) }); err != nil {
		return err
	}
	return dp.Activate(all)
}

// enforcedEndpoint describes an endpoint for package enforcer.
func (e *Engine) enforcedEndpoint(ep endpoint.Endpoint) enforcer.Endpoint {
	out := enforcer.Endpoint{Endpoint: policyEndpoint(ep), ID: datapath.Identity(ep.Generation), Generation: ep.Generation, Probes: e.cfg.NodeProbes == endpoint.Allow, Own: string(ep.Policy)}
	if ep.IfName == "eth0" { // Kubernetes policies apply to a pod's first network
		out.Pod = ep.Pod.UID
	}
	return out
}

// policyStatus returns the enforcer's status. During a change it returns the last one
// instead of waiting.
func (e *Engine) policyStatus() (enforcer.Status, bool) {
	if e.ebpf.opened.Load() == nil {
		return enforcer.Status{}, false
	}
	if s, ok := e.policy.Status(); ok {
		e.ebpf.status.Store(&s)
	}
	if s := e.ebpf.status.Load(); s != nil {
		return *s, true
	}
	return enforcer.Status{}, true
}

// canEnforce returns an error if this node cannot enforce policies.
func (e *Engine) canEnforce() error {
	if e.ebpf.opened.Load() != nil {
		return nil
	}
	if err := e.policiesUnknown(); err != nil {
		return api.Errorf(api.FailedPrecondition, "%v", err)
	}
	return api.Errorf(api.FailedPrecondition, "policy cannot be enforced here: no eBPF data path: %v", e.datapathTrouble())
}

// enforceLocked writes the documents' rules to the kernel. Hold policyMu.
func (e *Engine) enforceLocked() error {
	if e.ebpf.opened.Load() == nil && len(e.rules.Entries()) == 0 {
		return nil // nothing to enforce
	}
	if err := e.canEnforce(); err != nil {
		return err
	}
	return e.withSourcesLocked(e.policy.SetPolicies)
}

// collectEvery is how often mknetd removes entries of ended flows
// (mknetd/internal/datapath/POLICY.md, "Shares").
const collectEvery = 30 * time.Second

func (e *Engine) collectFlows() {
	dp := e.ebpf.opened.Load()
	if dp == nil {
		return
	}
	c, err := dp.Policy().Collect()
	if err != nil {
		e.log.Error("remove expired policy flows", "err", err)
		return
	}
	e.ebpf.collected.Store(&c)
}
