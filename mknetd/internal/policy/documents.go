package policy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// SetDocuments activates the documents of the cluster, also those that do not fit together.
// faults are about documents that are left out, one line each.
func (n *Manager) SetDocuments(objects []spec.Object, faults []string) {
	n.changing.Lock()
	defer n.changing.Unlock()
	results, err := n.rules.Replace(objects)
	if err != nil {
		n.log.Error("cannot store the policies: a restart will need the API server", "err", err)
	}
	n.mu.Lock()
	n.faults = faults
	n.mu.Unlock()
	for _, why := range n.policyChanged(results, policydir.Cluster, endpoint.Process{}).Warnings {
		n.log.Warn("policy", "err", why)
	}
}

// ApplyPolicy activates documents: all or none.
func (n *Manager) ApplyPolicy(
	_ context.Context, req api.PolicyApplyRequest, by endpoint.Process,
) (api.PolicyChange, error) {
	objects, warnings, err := spec.Review([]byte(req.Manifest))
	if err != nil {
		return api.PolicyChange{}, policyError(err)
	}
	n.changing.Lock()
	defer n.changing.Unlock()
	if !req.DryRun {
		if err := n.canEnforce(); err != nil {
			return api.PolicyChange{}, err
		}
	}
	results, err := n.rules.Apply(objects, req.DryRun)
	if err != nil {
		return api.PolicyChange{}, policyError(err)
	}
	change := api.PolicyChange{Results: results}
	if !req.DryRun {
		change = n.policyChanged(results, "call", by)
	}
	n.countSelected(objects, change.Results)
	change.Warnings = slices.Concat(change.Warnings, warnings, n.groupWarnings(objects))
	return change, nil
}

// countSelected adds the number of selected endpoints to the result of each Attachment,
// because a wrong name selects none.
func (n *Manager) countSelected(objects []spec.Object, results []api.PolicyResult) {
	pools, all := n.pools(), n.store.List()
	for _, o := range objects {
		a, ok := o.(*spec.Attachment)
		if !ok {
			continue
		}
		prefixes := slices.Clone(a.Spec.Subnets)
		for _, name := range a.Spec.Pools {
			prefixes = append(prefixes, pools[name])
		}
		count := 0
		for _, ep := range all {
			known := policydir.Subject(ep)
			if slices.ContainsFunc(a.Spec.Endpoints, func(s spec.Selector) bool { return s.Match(known) }) || slices.Contains(a.Spec.Pools, ep.Pool) ||
				slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(ep.Address) }) {
				count++
			}
		}
		for i, r := range results {
			if r.PolicyName == policydir.NameOf(a.Key()) {
				results[i].Endpoints = &count
			}
		}
	}
}

// DeletePolicy deactivates documents.
func (n *Manager) DeletePolicy(
	_ context.Context, req api.PolicyDeleteRequest, by endpoint.Process,
) (api.PolicyChange, error) {
	keys := make([]spec.Key, len(req.Objects))
	for i, o := range req.Objects {
		keys[i] = spec.Key{Kind: spec.Kind(o.Kind), Name: o.Name}
	}
	n.changing.Lock()
	defer n.changing.Unlock()
	results, err := n.rules.Delete(keys)
	var faults *spec.Error
	if errors.As(err, &faults) {
		return api.PolicyChange{}, &api.Error{Code: api.FailedPrecondition, Message: "delete policies: others refer to them: delete these first, or together", Details: faults.Lines()}
	}
	if err != nil {
		return api.PolicyChange{}, policyError(err)
	}
	return n.policyChanged(results, "call", by), nil
}

// policyChanged logs the changes and writes the rules to the kernel. If that fails,
// warnings and health show it, and the audit tries again. Hold changing.
func (n *Manager) policyChanged(results []api.PolicyResult, cause string, by endpoint.Process) api.PolicyChange {
	for _, r := range results {
		if r.Action != policydir.Unchanged {
			n.log.Info("policy", "event", r.Action, "document", r.Kind+"/"+r.Name, "cause", cause, "peerPid", by.PID, "peerComm", by.Comm)
		}
	}
	if err := n.enforceLocked(); err != nil {
		n.log.Error("cannot write the policy to the kernel yet, trying again", "err", err)
		n.repairs.AddShared()
	}
	return api.PolicyChange{Results: results, Warnings: n.policyTrouble()}
}

// policyTrouble returns the reasons why packets may not follow the active documents,
// one line each.
func (n *Manager) policyTrouble() []string {
	var out []string
	if status, ok := n.policyStatus(); ok {
		if status.Err != nil {
			out = append(out, fmt.Sprintf("cannot write the policy to the kernel yet, trying again: %v", status.Err))
		}
		out = append(out, status.Closed...)
	} else if len(n.rules.Entries()) > 0 {
		out = append(out, "policies are kept, not enforced: there is no eBPF data path")
	}
	var faults *spec.Error
	if err := n.rules.Check(); errors.As(err, &faults) {
		out = append(out, faults.Lines()...)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return append(out, n.faults...)
}

// policyDirEvery is how often mknetd checks the policy folder.
const policyDirEvery = time.Second

// readPolicyDir activates the folder's documents. If one is wrong, the earlier
// documents stay active and health shows the errors.
func (n *Manager) readPolicyDir() error {
	n.changing.Lock()
	results, err := n.rules.Reload()
	if err == nil && n.Datapath() == nil {
		n.repairs.AddAll() // the data path may have waited for the policies
	}
	if slices.ContainsFunc(results, func(r api.PolicyResult) bool { return r.Action != policydir.Unchanged }) {
		n.policyChanged(results, n.cfg.PolicyDir, endpoint.Process{})
		for _, line := range n.rules.Warnings() {
			n.log.Warn("a policy may not do what you expect", "warning", line)
		}
	}
	n.changing.Unlock()
	unread := policydir.Unread(n.cfg.PolicyDir)
	faults := unread
	if err != nil {
		for line := range strings.Lines(err.Error()) {
			faults = append(faults, "policy folder: "+strings.TrimSpace(line)+" (its earlier documents stay in force)")
		}
	}
	n.mu.Lock()
	known := slices.Equal(faults, n.faults)
	n.faults = faults
	n.mu.Unlock()
	if len(unread) > 0 && !known {
		n.log.Warn("the policy directory has entries that are not read", "entries", unread)
	}
	if err != nil && !known {
		n.log.Error("the policy folder has errors, its earlier documents stay active", "err", err)
	}
	return err
}

// policyError adds the right code to an error.
func policyError(err error) error {
	var (
		faults *spec.Error
		other  *policydir.OtherFileError
	)
	switch {
	case errors.As(err, &faults):
		return &api.Error{Code: api.InvalidArgument, Message: "the documents are refused", Details: faults.Lines()}
	case errors.As(err, &other):
		return api.Errorf(api.FailedPrecondition, "%s", other)
	}
	return err
}

// Policies lists active documents.
func (n *Manager) Policies(_ context.Context, kind spec.Kind, name string) (api.PolicyList, error) {
	out := api.PolicyList{Endpoints: n.documentsByEndpoint()}
	for _, entry := range n.rules.Find(kind, name) {
		out.Documents = append(out.Documents, api.PolicyDocument{PolicyName: policydir.NameOf(entry.Object.Key()), File: entry.File, Manifest: entry.JSON()})
	}
	return out, nil
}

// documentsByEndpoint returns the NetworkACL and the SecurityGroups of each endpoint.
func (n *Manager) documentsByEndpoint() map[netip.Addr][]string {
	all := map[netip.Addr][]string{}
	for _, ep := range n.store.List() {
		for _, tier := range []spec.Tier{spec.TierACL, spec.TierGroups} {
			for _, key := range n.enforcer.Documents(ep.Address, tier) {
				all[ep.Address] = append(all[ep.Address], key.String())
			}
		}
	}
	return all
}
