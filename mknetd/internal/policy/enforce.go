package policy

import (
	"errors"
	"fmt"
	"time"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// openPolicy fills the policy maps and then switches all links to this process's
// programs. Until then the earlier programs enforce the earlier rules.
func (n *Manager) openPolicy(dp *datapath.Datapath) error {
	all := n.store.List() // with endpoints that are being deleted, because their link may still be up
	var endpoints []enforcer.Endpoint
	for _, ep := range all {
		endpoints = append(endpoints, n.enforcedEndpoint(ep))
	}
	kept, err := n.blockUnknown(dp)
	if err != nil {
		return err
	}
	if err := n.enforcer.Open(dp.Policy(), kept...); err != nil {
		return err
	}
	if err := n.withSourcesLocked(dp, func(set *spec.Set) error { return n.enforcer.Apply(set, endpoints) }); err != nil {
		return err
	}
	return dp.Activate(all)
}

// enforcedEndpoint describes an endpoint for package enforcer.
func (n *Manager) enforcedEndpoint(ep endpoint.Endpoint) enforcer.Endpoint {
	out := enforcer.Endpoint{Endpoint: policydir.Subject(ep), ID: datapath.Identity(ep.Generation), Generation: ep.Generation, Probes: n.cfg.NodeProbes == endpoint.Allow, Own: string(ep.Policy)}
	if ep.IfName == "eth0" { // Kubernetes policies apply to a pod's first network
		out.Pod, out.HadList = ep.Pod.UID, needsList(&ep)
	}
	return out
}

// policyStatus returns the enforcer's status. During a change it returns the last one
// instead of waiting.
func (n *Manager) policyStatus() (enforcer.Status, bool) {
	if n.Datapath() == nil {
		return enforcer.Status{}, false
	}
	if s, ok := n.enforcer.Status(); ok {
		n.ebpf.status.Store(&s)
	}
	if s := n.ebpf.status.Load(); s != nil {
		return *s, true
	}
	return enforcer.Status{}, true
}

// canEnforce returns an error if this node cannot enforce policies.
func (n *Manager) canEnforce() error {
	if n.Datapath() != nil {
		return nil
	}
	if err := n.policiesUnknown(); err != nil {
		return api.Errorf(api.FailedPrecondition, "%v", err)
	}
	return api.Errorf(api.FailedPrecondition, "policy cannot be enforced here: no eBPF data path: %v", n.datapathTrouble())
}

// enforceLocked writes the documents' rules to the kernel. Hold changing.
func (n *Manager) enforceLocked() error {
	if n.Datapath() == nil && len(n.rules.Entries()) == 0 {
		return nil // nothing to enforce
	}
	if err := n.canEnforce(); err != nil {
		return err
	}
	return n.withSourcesLocked(n.Datapath(), n.enforcer.SetPolicies)
}

// collectEvery is how often mknetd removes entries of ended flows
// (mknetd/internal/kernel/datapath/POLICY.md, "Shares").
const collectEvery = 30 * time.Second

func (n *Manager) collectFlowsRegularly() {
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-time.After(collectEvery):
			n.collectFlows()
		}
	}
}

func (n *Manager) collectFlows() {
	dp := n.Datapath()
	if dp == nil {
		return
	}
	c, err := dp.Policy().Collect()
	if err != nil {
		n.log.Error("remove expired policy flows", "err", err)
		return
	}
	n.ebpf.collected.Store(&c)
}

// blockUnknown blocks the links without a usable record, because the new policy maps will
// have no rules for them. It spares and returns those that can inherit their rules.
func (n *Manager) blockUnknown(dp *datapath.Datapath) (kept []uint64, err error) {
	owned, err := n.links.Owned()
	if err != nil {
		return nil, err
	}
	damaged := n.store.Damaged()
	for _, o := range owned {
		if _, err := n.store.Get(o.Generation); err == nil || !o.IsHostLink() {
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
		n.log.Warn("blocked an endpoint without a usable record", "generation", o.Generation.String(), "link", o.Name, "err", why)
	}
	return kept, nil
}

// Retry writes the rules that an earlier change could not write to the kernel.
func (n *Manager) Retry() error {
	if n.Datapath() == nil {
		return nil
	}
	if err := n.enforcer.Retry(); err != nil {
		return fmt.Errorf("policy: %w", err)
	}
	return nil
}

// Unenforced returns an error if there are documents, and this node cannot enforce them.
func (n *Manager) Unenforced() error {
	if len(n.rules.Entries()) == 0 {
		return nil
	}
	return n.canEnforce()
}
