package members

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// links returns the records of those members that have an endpoint, and do not wait for an ID.
func (k *Keeper) links(all []*wanted.Member) (eps []endpoint.Endpoint) {
	for _, m := range all {
		if ep, err := k.endpointOf(m); err == nil && (ep.BasePolicy != wanted.Closed || ep.List != "") {
			eps = append(eps, ep)
		}
	}
	return eps
}

// waitsForID is true for a new container that may be one which an operator has cut off.
func (k *Keeper) waitsForID(all []*wanted.Member) bool {
	ofOtherDockerd := slices.ContainsFunc(all, func(m *wanted.Member) bool { return m.Confirmed })
	if wanted.ContainerID(all) != "" || ofOtherDockerd || len(k.links(all)) > 0 {
		return false
	}
	return slices.ContainsFunc(k.store.Files(store.OverrideSuffix), wanted.IsDockerKey)
}

// overrideLocked first stores the changes that only the records have.
func (k *Keeper) overrideLocked(ctx context.Context, all []*wanted.Member) (wanted.Override, error) {
	if k.waitsForID(all) {
		return wanted.Override{Unknown: true}, nil
	}
	now, differs, err := k.store.LoadOverride(all).Updated(k.links(all))
	if err != nil || !differs {
		return now, err
	}
	if now.Link("").IsZero() {
		k.store.Keep(store.OverrideFile(all), nil)
		return wanted.Override{}, nil
	}
	if now.EndsWith == "" {
		now.EndsWith = k.PathOf(ctx, all)
	}
	k.store.Keep(store.OverrideFile(all), now)
	return now, nil
}

// withdrawLocked prepares the edits of a network's containers, running or stopped, for its next list.
// It comes before that list is stored, so that a crash leaves no revoked entry open.
func (k *Keeper) withdrawLocked(
	ctx context.Context, n, next wanted.NamedNetwork, revokes bool,
) (warnings []string, failed error) {
	change := lists.NetworkChange{Revokes: revokes}
	change.Before, _ = n.List()
	change.After, _ = next.List()
	for _, file := range k.store.Files(store.OverrideSuffix) {
		var o wanted.Override
		_ = k.store.Load(file, &o) // with a damaged file, the container starts closed
		if following, differs := o.Following(n.Attached, change); differs {
			k.store.Keep(file, following)
		}
	}
	for _, m := range k.members {
		if m.NetworkKey() != n.Key || k.isGone(m) {
			continue
		}
		for _, ep := range k.links(k.membersLocked(m.Netns)) {
			l, err := lists.Of(ep)
			edits := l.Operator.Following(change)
			if err == nil && !edits.Equal(l.Operator) {
				l.Operator = edits
				failed = errors.Join(failed, k.engine.Amend(ctx, ep, l))
				warnings = append(warnings, "the change also applies to what you have set or allowed for "+cmp.Or(m.Name, m.ContainerID))
			}
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings), failed
}

// containerOfLocked returns all members of the container that has this link.
func (k *Keeper) containerOfLocked(link endpoint.Attachment) []*wanted.Member {
	for _, m := range k.members {
		if m.Attachment == link {
			return k.membersLocked(m.Netns)
		}
	}
	return nil
}

// KeepEdits calls change for a container's link. It stores the edited list for the container's life.
func (k *Keeper) KeepEdits(
	ctx context.Context, link endpoint.Attachment, change func() (api.PolicyChange, error),
) (result api.PolicyChange, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := k.containerOfLocked(link)
	if len(all) == 0 {
		return change()
	}
	if k.waitsForID(all) {
		return result, api.Retryablef(api.Unavailable, "endpoint %s: is closed until dockerd tells its container's ID", link)
	}
	ctx = context.WithoutCancel(ctx)
	result, err = change()
	if len(result.Results) == 0 { // else it is in force, also after an error
		return result, err
	}
	if err := k.applyLocked(ctx, all[0].Netns); err != nil {
		return result, api.Retryablef(api.Unavailable,
			"the change is stored, but NOT all of it is in force. mknetd is still trying to complete the container's network: %v", err)
	}
	if k.hasLostBridge(all) {
		result.Warnings = append(result.Warnings, "the container "+lostBridge)
	}
	unspared := k.warnIfNotStored(store.OverrideFile(all), &result)
	return result, cmp.Or(err, unspared)
}

// warnIfNotStored adds a warning if the disk has refused a file. It fails if that has no spare copy either.
func (k *Keeper) warnIfNotStored(file string, change *api.PolicyChange) error {
	cause, unspared := k.store.NotStored(file)
	if unspared != nil {
		return nodepolicy.OnlyInMemory(unspared)
	}
	if cause != nil {
		nodepolicy.WarnNotStored(change, cause)
	}
	return nil
}
