package policy

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/names/resolver"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// SetOwn replaces the own policy of a READY endpoint, which the caller has locked; an empty one
// removes it. It writes the record first, so that a restart never takes back rules that packets
// have met. unchecked: the endpoint's link may lack the programs. It returns the new record.
// The same write stores base, so that a difference between the two is always an operator's.
func (m *Manager) SetOwn(
	ep endpoint.Endpoint, p, base endpoint.Policy, unchecked bool,
) (endpoint.Endpoint, api.PolicyChange, error) {
	var none api.PolicyChange
	p, own, err := m.checkedGroup(ep, p)
	if err != nil {
		return ep, none, err
	}
	if err := m.ensurePrograms(ep, unchecked); err != nil {
		return ep, none, err
	}
	changed, err := m.storePolicy(ep, p, base)
	if err != nil {
		return ep, none, err
	}
	if err := m.setOwnRules(ep, changed); err != nil {
		_, undo := m.storePolicy(changed, ep.Policy, ep.BasePolicy)
		if undo == nil {
			undo = m.enforcer.SetEndpoint(m.enforcedEndpoint(ep))
		}
		if undo != nil {
			err = errors.Join(err, fmt.Errorf("undo (will be tried again): %w", undo))
		}
		m.repairs.AddShared()
		return ep, none, api.Retryablef(api.Unavailable, "endpoint %s: the policy is not set: %v", ep.Attachment, err)
	}
	if ep.Policy != "" && p != "" { // a warm sandbox gets its narrow policy
		resolver.Follow(resolver.ControlSocket(m.cfg.Socket))
	}
	result := api.PolicyResult{
		PolicyName: api.PolicyName{Kind: string(spec.OwnKey.Kind), Name: ep.PodName()},
		Action:     policyAction(ep.Policy, p),
	}
	return changed, api.PolicyChange{Results: []api.PolicyResult{result}, Warnings: m.ownWarnings(ep, own)}, nil
}

// ensurePrograms returns an error if rules would have no effect on the endpoint.
func (m *Manager) ensurePrograms(ep endpoint.Endpoint, unchecked bool) error {
	dp := m.Datapath()
	if dp == nil {
		return m.canEnforce()
	}
	if unchecked {
		if err := dp.Ensure(ep); err != nil {
			return api.Errorf(api.FailedPrecondition, "endpoint %s: policy cannot be enforced: %v", ep.Attachment, err)
		}
	}
	return nil
}

func (m *Manager) storePolicy(ep endpoint.Endpoint, p, base endpoint.Policy) (endpoint.Endpoint, error) {
	if p == ep.Policy && base == ep.BasePolicy {
		return ep, nil
	}
	return m.store.Update(ep.Generation, func(ep *endpoint.Endpoint) {
		ep.SetPolicy(p)
		ep.BasePolicy = base
	})
}

func policyAction(before, after endpoint.Policy) string {
	switch {
	case before == after:
		return policydir.Unchanged
	case before == "":
		return policydir.Created
	case after == "":
		return policydir.Deleted
	}
	return policydir.Changed
}

// CheckOwn returns the policy in the form for the record, if the endpoint can have it.
func (m *Manager) CheckOwn(ep endpoint.Endpoint, p endpoint.Policy) (endpoint.Policy, error) {
	p, _, err := m.checkedGroup(ep, p)
	return p, err
}

// checkedGroup is CheckOwn that also returns the rules; nil without a policy.
func (m *Manager) checkedGroup(ep endpoint.Endpoint, p endpoint.Policy) (endpoint.Policy, *spec.SecurityGroup, error) {
	if p == "" {
		return "", nil, nil
	}
	own, err := spec.ParseOwn([]byte(p))
	if err == nil {
		err = m.enforcer.CheckOwn(policydir.Subject(ep), own)
	}
	if faults, ok := errors.AsType[*spec.Error](err); ok {
		return "", nil, &api.Error{Code: api.InvalidArgument, Message: "the policy is refused", Details: faults.Lines()}
	}
	text, err := json.Marshal(own.Spec)
	if err != nil {
		return "", nil, fmt.Errorf("encode the policy: %w", err)
	}
	if len(text) > endpoint.MaxPolicyBytes {
		return "", nil, api.Errorf(api.InvalidArgument,
			"the policy has %d bytes as JSON, at most %d fit: attach a SecurityGroup instead",
			len(text), endpoint.MaxPolicyBytes)
	}
	if err := m.rules.CheckOwn(len(ep.Policy), len(text)); err != nil {
		return "", nil, err
	}
	loadProgramsFor(m.Datapath(), own)
	return endpoint.Policy(text), own, nil
}

// ownBytes adds up the own policies of all endpoints.
func ownBytes(store *records.Store) (sum int) {
	store.Select(func(ep *endpoint.Endpoint) bool {
		sum += len(ep.Policy)
		return false // no copy
	})
	return sum
}

// sweepPause lets one wait for the kernel serve many changes.
const sweepPause = 200 * time.Millisecond

// sweepTables frees replaced tables, and makes lagging ones again, until Close.
func (m *Manager) sweepTables() {
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-m.enforcer.Retired():
		}
		if err := m.enforcer.Sweep(); err != nil {
			m.log.Error("delete old policy tables", "err", err)
		}
		wakeup.Sleep(m.ctx, sweepPause)
	}
}
