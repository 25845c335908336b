package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/spec/privdir"
)

// The file of an override is synced, because a stopped container outlives a boot.
const overrideSuffix = ".override"

// closed allows nothing. As a BasePolicy, it marks a link that waits for its container's ID.
const closed endpoint.Policy = `{"egressDefault":"reject"}`

// override has a container's policies as an operator has left them. Each later policy is derived from
// these, and not from its predecessor, so the order in which links come and go does not matter.
type override struct {
	lifetime
	Links []linkPolicy // none: the operator has changed nothing

	unknown bool // see waitsForID
}

type linkPolicy struct {
	Network   string
	Own, Base endpoint.Policy
}

func (l linkPolicy) isChanged() bool { return l.Own != l.Base }

func (l linkPolicy) isSecluded() bool {
	return l.isChanged() && !allowlist.KeepsNeighbours(l.Own, l.Base)
}

// link returns the entry of a network. A new network follows a link that the operator has changed,
// and first one that is closed to its neighbours.
func (o override) link(network string) linkPolicy {
	i := slices.IndexFunc(o.Links, func(l linkPolicy) bool { return l.Network == network })
	if i < 0 {
		i = slices.IndexFunc(o.Links, linkPolicy.isSecluded)
	}
	if i < 0 {
		i = slices.IndexFunc(o.Links, linkPolicy.isChanged)
	}
	if i < 0 {
		return linkPolicy{}
	}
	return o.Links[i]
}

// on returns the policy of a link with this base.
func (o override) on(network string, base endpoint.Policy) (endpoint.Policy, error) {
	l := o.link(network)
	if !l.isChanged() {
		return base, nil
	}
	base, err := asRecorded(base)
	if err != nil {
		return "", err
	}
	own, err := allowlist.Rebase(l.Own, l.Base, base)
	if err != nil {
		return "", err
	}
	return asRecorded(own)
}

func (o override) rightsOf(m *member, all []*member) (rights, error) {
	if o.unknown {
		const why = "the container is closed until dockerd tells its ID, because an operator may have set its policy"
		return rights{policy: closed, own: closed, hostAccess: endpoint.Deny, warnings: []string{why}}, nil
	}
	r, err := policyOf(m, all)
	if err == nil {
		r.own, err = o.on(m.Network, r.policy)
	}
	return r, err
}

// asRecorded returns the text that an endpoint's record would have.
func asRecorded(p endpoint.Policy) (endpoint.Policy, error) {
	if p == "" {
		return "", nil
	}
	own, err := policy.ParseOwn([]byte(p))
	if err != nil {
		return "", err
	}
	text, err := json.Marshal(own.Spec)
	return endpoint.Policy(text), err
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

// linkPolicies reads the records of those members that have an endpoint, and do not wait for an ID.
func (s *Server) linkPolicies(all []*member) (links []linkPolicy) {
	for _, m := range all {
		if ep, err := s.endpointOf(m); err == nil && ep.BasePolicy != closed {
			links = append(links, linkPolicy{m.Network, ep.Policy, ep.BasePolicy})
		}
	}
	return links
}

// waitsForID is true for a new container that may be one which an operator has cut off.
func (s *Server) waitsForID(all []*member) bool {
	ofOtherDockerd := slices.ContainsFunc(all, func(m *member) bool { return m.confirmed })
	if containerID(all) != "" || ofOtherDockerd || len(s.linkPolicies(all)) > 0 {
		return false
	}
	return slices.ContainsFunc(s.files(overrideSuffix), isDockerKey)
}

func (s *Server) loadOverride(all []*member) (o override) {
	err := s.load(overrideFile(all), &o)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("the stored policy of a container is damaged, so it starts closed until `mknetd policy remove`",
			"endpoint", all[0].String(), "err", err)
		return override{Links: []linkPolicy{{Own: closed}}}
	}
	return o
}

// overrideLocked first stores a change that only the records have, as after a crash or an upgrade.
func (s *Server) overrideLocked(ctx context.Context, all []*member) (override, error) {
	if s.waitsForID(all) {
		return override{unknown: true}, nil
	}
	o := s.loadOverride(all)
	for _, l := range s.linkPolicies(all) {
		if want, err := o.on(l.Network, l.Base); err != nil || want != l.Own {
			return s.saveOverride(ctx, all, o)
		}
	}
	return o, nil
}

// saveOverride replaces old by the present policies of a container's links.
func (s *Server) saveOverride(ctx context.Context, all []*member, old override) (override, error) {
	o := override{lifetime: old.lifetime, Links: s.linkPolicies(all)}
	for i, l := range o.Links {
		if earlier := old.link(l.Network); earlier.isChanged() {
			o.Links[i].Base = allowlist.KeepRevoked(earlier.Own, earlier.Base, l.Own, l.Base)
		}
	}
	if !slices.ContainsFunc(o.Links, linkPolicy.isChanged) {
		if len(old.Links) == 0 {
			return old, nil
		}
		return override{}, errors.Join(s.remove(overrideFile(all)), s.inDir(false, (*privdir.Dir).Sync))
	}
	if o.EndsWith == "" {
		o.EndsWith = containerPath(ctx, all)
	}
	return o, s.save(overrideFile(all), o, privdir.Synced)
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

// ForgetPolicy follows `policy remove`. It also ends what the operator has revoked in networks that the container has left.
func (s *Server) ForgetPolicy(ctx context.Context, link endpoint.Attachment) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.containerOfLocked(link)
	if len(all) == 0 {
		return nil
	}
	old := s.loadOverride(all)
	clear(old.Links)
	_, err := s.saveOverride(context.WithoutCancel(ctx), all, old)
	return err
}

// Edit returns the next policy of an endpoint.
type Edit = func(endpoint.Endpoint) (endpoint.Policy, error)

// KeepPolicy applies an operator's edit to a container's link, and stores the result for the container's life.
func (s *Server) KeepPolicy(ctx context.Context, link endpoint.Attachment, edit Edit, apply func(Edit) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.containerOfLocked(link)
	if len(all) == 0 {
		return apply(edit)
	}
	if s.waitsForID(all) {
		return api.Retryablef(api.Unavailable, "endpoint %s: is closed until dockerd tells its container's ID", link)
	}
	err := apply(func(ep endpoint.Endpoint) (endpoint.Policy, error) {
		next, err := edit(ep)
		return all[0].withExtraHosts(next), err
	})
	if err != nil {
		return err
	}
	c := s.containers[all[0].Netns]
	s.openExtraHostsLocked(c, all)
	_, err = s.saveOverride(context.WithoutCancel(ctx), all, s.loadOverride(all))
	if err != nil {
		c.settled = false
		return fmt.Errorf("the policy holds, but is not stored for the container's next start (trying again): %w", err)
	}
	return nil
}
