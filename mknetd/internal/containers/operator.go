package containers

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// The file of an override is synced, because a stopped container outlives a boot.
const overrideSuffix = ".override"

// closed allows nothing. As a BasePolicy without a list, it marks a link that waits for its container's ID.
const closed endpoint.Policy = `{"egressDefault":"reject"}`

var closedPart = lists.Part{Policy: &lists.Document{EgressDefault: policy.Reject}}

// override has an operator's changes to a container's list, for the container's life.
type override struct {
	lifetime
	Edits map[string]lists.Edits `json:",omitempty"` // by network
	Links []linkPolicy           // of older releases; see old_override.go

	unknown bool // see waitsForID
}

// link returns the changes for a network. A new network takes those of another link.
// It prefers a link whose list was replaced.
func (o override) link(network string) (found lists.Edits) {
	if edits, known := o.Edits[network]; known {
		return edits
	}
	for _, other := range slices.Sorted(maps.Keys(o.Edits)) {
		if edits := o.Edits[other]; found.IsZero() || (edits.Replaces && !found.Replaces) {
			found = edits
		}
	}
	return found
}

func (o override) rightsOf(m *member, all []*member) (rights, error) {
	if o.unknown {
		const why = "the container is closed until dockerd tells its ID, because an operator may have set its policy"
		return rights{list: lists.List{Part: closedPart}, hostAccess: endpoint.Deny, warnings: []string{why}}, nil
	}
	r, err := rightsOf(m, all)
	if o.isOld() || o.hasOldLink(m.Network) {
		r.list.Operator = o.oldLink(m.Network).edits(r.list)
	} else {
		r.list.Operator = o.link(m.Network)
	}
	return r, err
}

// containerID is empty while dockerd has not told it.
func containerID(all []*member) string {
	for _, m := range all {
		if m.LateID != "" {
			return m.LateID
		}
		if m.ContainerID != m.ID {
			return m.ContainerID
		}
	}
	return ""
}

func overrideFile(all []*member) string {
	if id := containerID(all); id != "" {
		return all[0].engineName() + "-" + id + overrideSuffix
	}
	return all[0].runKey() + overrideSuffix
}

// links returns the records of those members that have an endpoint, and do not wait for an ID.
func (s *Server) links(all []*member) (eps []endpoint.Endpoint) {
	for _, m := range all {
		if ep, err := s.endpointOf(m); err == nil && (ep.BasePolicy != closed || ep.List != "") {
			eps = append(eps, ep)
		}
	}
	return eps
}

// waitsForID is true for a new container that may be one which an operator has cut off.
func (s *Server) waitsForID(all []*member) bool {
	ofOtherDockerd := slices.ContainsFunc(all, func(m *member) bool { return m.confirmed })
	if containerID(all) != "" || ofOtherDockerd || len(s.links(all)) > 0 {
		return false
	}
	return slices.ContainsFunc(s.files(overrideSuffix), isDockerKey)
}

func (s *Server) loadOverride(all []*member) (o override) {
	err := s.load(overrideFile(all), &o)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("the stored policy of a container is damaged, so it starts closed until `mknetd policy remove`",
			"endpoint", all[0].String(), "err", err)
		return override{Edits: map[string]lists.Edits{"": {Part: closedPart, Replaces: true}}}
	}
	return o
}

// overrideLocked first stores the changes that only the records have, as after an edit or a crash.
func (s *Server) overrideLocked(ctx context.Context, all []*member) (override, error) {
	if s.waitsForID(all) {
		return override{unknown: true}, nil
	}
	old := s.loadOverride(all)
	now := override{lifetime: old.lifetime, Edits: map[string]lists.Edits{}}
	differs := false
	for _, ep := range s.links(all) {
		if hasOldRecord(ep) {
			return old.withRecords(s.links(all)), nil
		}
		l, err := lists.Of(ep)
		if err != nil {
			return old, err
		}
		now.Edits[ep.Network] = l.Operator
		differs = differs || old.isOld() || old.hasOldLink(ep.Network) || !l.Operator.Equal(old.link(ep.Network))
	}
	if !differs {
		return old, nil
	}
	if now.link("").IsZero() {
		s.keep(overrideFile(all), nil)
		return override{}, nil
	}
	if now.EndsWith == "" {
		now.EndsWith = containerPath(ctx, all)
	}
	now.Links = slices.Concat(closedLinks, old.linksBeside(now.Edits))
	s.keep(overrideFile(all), now)
	return now, nil
}

// containerOfLocked returns all members of the container that has this link.
func (s *Server) containerOfLocked(link endpoint.Attachment) []*member {
	for _, m := range s.members {
		if m.Attachment == link {
			return s.membersLocked(m.Netns)
		}
	}
	return nil
}

// KeepEdits calls change for a container's link. It stores the edited list for the container's life.
func (s *Server) KeepEdits(
	ctx context.Context, link endpoint.Attachment, change func() (api.PolicyChange, error),
) (result api.PolicyChange, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.containerOfLocked(link)
	if len(all) == 0 {
		return change()
	}
	if s.waitsForID(all) {
		return result, api.Retryablef(api.Unavailable, "endpoint %s: is closed until dockerd tells its container's ID", link)
	}
	ctx = context.WithoutCancel(ctx)
	if slices.ContainsFunc(s.links(all), hasOldRecord) {
		_ = s.settleLocked(ctx, all[0].Netns) // the second call reports a failure
	}
	result, err = change()
	if err != nil {
		return result, err
	}
	if err := s.settleLocked(ctx, all[0].Netns); err != nil {
		result.Warnings = append(result.Warnings, fmt.Sprint("mknetd is still trying to complete the container's network: ", err))
	}
	unsaved := s.unsaved.cause(overrideFile(all))
	if unsaved != nil && !slices.ContainsFunc(result.Warnings, nodepolicy.SaysNotStored) {
		result.Warnings = append(result.Warnings, nodepolicy.NotStored(unsaved))
	}
	return result, nil
}
