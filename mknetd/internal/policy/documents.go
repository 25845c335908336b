package policy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// SetDocuments activates the documents of the cluster, also those that do not fit together.
// faults are about documents that are left out, one line each.
func (m *Manager) SetDocuments(objects []spec.Object, faults []string) {
	m.changing.Lock()
	defer m.changing.Unlock()
	results, err := m.rules.Replace(objects)
	if err != nil {
		m.log.Error("cannot store the policies: a restart will need the API server", "err", err)
	}
	m.mu.Lock()
	m.faults = faults
	m.mu.Unlock()
	for _, why := range m.policyChanged(results, policydir.Cluster, endpoint.Process{}).Warnings {
		m.log.Warn("policy", "err", why)
	}
}

// ApplyPolicy activates documents: all or none.
func (m *Manager) ApplyPolicy(
	_ context.Context, req api.PolicyApplyRequest, by endpoint.Process,
) (api.PolicyChange, error) {
	objects, warnings, err := spec.Review([]byte(req.Manifest))
	if err != nil {
		return api.PolicyChange{}, policyError(err)
	}
	m.changing.Lock()
	defer m.changing.Unlock()
	if !req.DryRun {
		if err := m.canEnforce(); err != nil {
			return api.PolicyChange{}, err
		}
	}
	results, err := m.rules.Apply(objects, req.DryRun)
	if err != nil {
		return api.PolicyChange{}, policyError(err)
	}
	change := api.PolicyChange{Results: results}
	if !req.DryRun {
		change = m.policyChanged(results, "call", by)
	}
	m.countSelected(objects, change.Results)
	change.Warnings = slices.Concat(change.Warnings, warnings, m.groupWarnings(objects))
	return change, nil
}

// countSelected adds the number of selected endpoints to the result of each Attachment,
// because a wrong name selects none.
func (m *Manager) countSelected(objects []spec.Object, results []api.PolicyResult) {
	pools := m.pools()
	all := m.store.List()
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
			selected := slices.ContainsFunc(a.Spec.Endpoints, func(s spec.Selector) bool { return s.Match(known) })
			inSubnet := slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(ep.Address) })
			if selected || inSubnet || slices.Contains(a.Spec.Pools, ep.Pool) {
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
func (m *Manager) DeletePolicy(
	_ context.Context, req api.PolicyDeleteRequest, by endpoint.Process,
) (api.PolicyChange, error) {
	keys := make([]spec.Key, len(req.Objects))
	for i, o := range req.Objects {
		keys[i] = spec.Key{Kind: spec.Kind(o.Kind), Name: o.Name}
	}
	m.changing.Lock()
	defer m.changing.Unlock()
	results, err := m.rules.Delete(keys)
	var faults *spec.Error
	if errors.As(err, &faults) {
		return api.PolicyChange{}, &api.Error{
			Code:    api.FailedPrecondition,
			Message: "delete policies: others refer to them: delete these first, or together",
			Details: faults.Lines(),
		}
	}
	if err != nil {
		return api.PolicyChange{}, policyError(err)
	}
	return m.policyChanged(results, "call", by), nil
}

// policyChanged logs the changes and writes the rules to the kernel. If that fails,
// warnings and health show it, and reconcile tries again. Hold changing.
func (m *Manager) policyChanged(results []api.PolicyResult, cause string, by endpoint.Process) api.PolicyChange {
	for _, r := range results {
		if r.Action != policydir.Unchanged {
			m.log.Info("policy",
				"event", r.Action, "document", r.Kind+"/"+r.Name, "cause", cause, "peerPid", by.PID, "peerComm", by.Comm)
		}
	}
	if err := m.enforceLocked(); err != nil {
		m.log.Error("cannot write the policy to the kernel yet, trying again", "err", err)
		m.repairs.AddShared()
	}
	return api.PolicyChange{Results: results, Warnings: m.policyTrouble()}
}

// policyTrouble returns the reasons why packets may not follow the active documents,
// one line each.
func (m *Manager) policyTrouble() []string {
	var out []string
	if status, ok := m.policyStatus(); ok {
		if status.Err != nil {
			out = append(out, fmt.Sprintf("cannot write the policy to the kernel yet, trying again: %v", status.Err))
		}
		out = append(out, status.Closed...)
	} else if len(m.rules.Entries()) > 0 {
		out = append(out, "policies are kept, not enforced: there is no eBPF data path")
	}
	var faults *spec.Error
	if err := m.rules.Check(); errors.As(err, &faults) {
		out = append(out, faults.Lines()...)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return append(out, m.faults...)
}

// policyDirEvery is how often mknetd checks the policy folder.
const policyDirEvery = time.Second

// readPolicyDir activates the folder's documents. If one is wrong, the earlier
// documents stay active and health shows the errors.
func (m *Manager) readPolicyDir() error {
	m.changing.Lock()
	results, err := m.rules.Reload()
	if err == nil && m.Datapath() == nil {
		m.repairs.AddAll() // the data path may have waited for the policies
	}
	if slices.ContainsFunc(results, func(r api.PolicyResult) bool { return r.Action != policydir.Unchanged }) {
		m.policyChanged(results, m.cfg.PolicyDir, endpoint.Process{})
		for _, line := range m.rules.Warnings() {
			m.log.Warn("a policy may not do what you expect", "warning", line)
		}
	}
	m.changing.Unlock()
	unread := policydir.Unread(m.cfg.PolicyDir)
	faults := unread
	isOfDisk := errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.EROFS)
	if err != nil && !isOfDisk { // health names the disk, and the watch tries again
		for line := range strings.Lines(err.Error()) {
			faults = append(faults, "policy folder: "+strings.TrimSpace(line)+" (its earlier documents stay in force)")
		}
	}
	m.mu.Lock()
	known := slices.Equal(faults, m.faults)
	m.faults = faults
	m.mu.Unlock()
	if len(unread) > 0 && !known {
		m.log.Warn("the policy directory has entries that are not read", "entries", unread)
	}
	if err != nil && !known {
		m.log.Error("the policy folder has errors, its earlier documents stay active", "err", err)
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
func (m *Manager) Policies(_ context.Context, kind spec.Kind, name string) (api.PolicyList, error) {
	out := api.PolicyList{Endpoints: m.documentsByEndpoint()}
	for _, entry := range m.rules.Find(kind, name) {
		out.Documents = append(out.Documents, api.PolicyDocument{
			PolicyName: policydir.NameOf(entry.Object.Key()),
			File:       entry.File,
			Manifest:   entry.JSON(),
		})
	}
	return out, nil
}

// documentsByEndpoint returns the NetworkACL and the SecurityGroups of each endpoint.
func (m *Manager) documentsByEndpoint() map[netip.Addr][]string {
	all := map[netip.Addr][]string{}
	for _, ep := range m.store.List() {
		for _, tier := range []spec.Tier{spec.TierACL, spec.TierGroups} {
			for _, key := range m.enforcer.Documents(ep.Address, tier) {
				all[ep.Address] = append(all[ep.Address], key.String())
			}
		}
	}
	return all
}
