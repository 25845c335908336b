package engine

import (
	"context"
	"errors"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ChangeList replaces an endpoint's list and own policy by the result of an edit.
func (e *Engine) ChangeList(
	ctx context.Context, gen endpoint.Generation, edit lists.Edit, by endpoint.Process,
) (api.PolicyChange, error) {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return api.PolicyChange{}, err
	}
	defer unlock()
	if ep.State != endpoint.Ready {
		return api.PolicyChange{}, api.Errorf(api.FailedPrecondition, "endpoint %s: is %s, only a READY one takes a policy",
			gen, ep.State)
	}
	l, err := edit.Apply(ep)
	if err != nil {
		return api.PolicyChange{}, edit.Failed(err)
	}
	var ns *netns.Namespace // only if a pod's list begins or ends
	if changesConfinement(ep, l) {
		var unlockNS func()
		ep, ns, unlockNS, err = e.lockNamespace(ctx, ep)
		if err != nil {
			return api.PolicyChange{}, edit.Failed(err)
		}
		defer unlockNS() // no ADD may come between the check and the new list
	}
	changed, change, err := e.setListLocked(ep, policy.ListUpdate{List: l, OnlyCloses: edit.OnlyCloses}, ns)
	if err != nil {
		return change, edit.Failed(err)
	}
	if action := change.Results[0].Action; action != policydir.Unchanged {
		logEvent(e.log, "policy-"+action, changed, by)
	}
	err = e.keepEdits(changed, edit.OnlyCloses, &change)
	return change, err
}

// changesConfinement reports whether a list begins or ends the confinement of a pod.
func changesConfinement(ep endpoint.Endpoint, l lists.List) bool {
	return isCNIPod(ep) && l.Confines() != lists.IsEnforced(ep)
}

// setListLocked puts a list into force. If it changes a pod's confinement, lock the namespace too. ns may be nil.
func (e *Engine) setListLocked(
	ep endpoint.Endpoint, u policy.ListUpdate, ns *netns.Namespace,
) (endpoint.Endpoint, api.PolicyChange, error) {
	affectsOthers := ns != nil && changesConfinement(ep, u.List)
	if affectsOthers {
		if err := e.refuseSecondNetwork(ep, ns, u.List.Confines()); err != nil {
			return ep, api.PolicyChange{}, err
		}
	}
	// The link may lack the programs right after a start, or because of a fault.
	u.Unchecked = e.queue.isUnchecked(sharedObjects) || e.queue.isUnchecked(ep.Generation) || len(ep.Degraded) > 0
	changed, change, err := e.policy.SetList(ep, u)
	if affectsOthers {
		err = errors.Join(err, e.setBlock(changed, ns))
		e.queue.addIfReady(ep.Generation) // reconcile reports blocked links, and tries again
	}
	return changed, change, err
}

// keepEdits stores the edits of a changed record for the next ADD, and reports how long the change is sure to last.
func (e *Engine) keepEdits(ep endpoint.Endpoint, onlyCloses bool, change *api.PolicyChange) error {
	unkept := e.policy.KeepEdits(ep)
	if unkept != nil {
		e.queue.Add(ep.Generation)
	}
	if cause := e.store.OnlyInMemory(ep.Generation); cause != nil {
		return policy.OnlyInMemory(cause)
	}
	switch {
	case unkept == nil:
		return nil
	case onlyCloses:
		policy.WarnNotStored(change, unkept)
		return nil
	}
	return api.Retryablef(api.Unavailable, "the change is in force, but repeat this command: %v", unkept)
}
