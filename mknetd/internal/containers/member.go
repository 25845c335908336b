package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// A member's file is not synced, because no container outlives a boot.
const memberSuffix = ".member"

var errForeignGateway = errors.New("the container has a network of another driver, which would lead around the list: give it only networks of mknet")

// member is one container in one network.
type member struct {
	ID                  string // unique, and a part of a file's name
	endpoint.Attachment        // without IfName, join chooses one
	Name, Netns         string
	Aliases             []string
	Net                 network
	Options             map[string]string // of this container
	MAC                 endpoint.MAC
	IPAM, IPAM6         *api.IPAMResult
	Ports               []port // all members of a container have the same
	Publishes           bool   // the ports lead to this member
	Listed              bool   // the container has had a list, so it stays confined if it loses that network
	DockerNetwork       string // empty for podman
	LateID              string // the container's, if a starting dockerd could not tell it at Join

	held      []io.Closer // see port.hold
	published bool        // by this process
	confirmed bool        // dockerd has told this process its name
}

func (s *Server) endpointOf(m *member) (endpoint.Endpoint, error) {
	return s.engine.Find(api.Selector{Attachment: m.Attachment})
}

// membersLocked returns those of one container, in a fixed order.
func (s *Server) membersLocked(netns string) (all []*member) {
	for _, m := range s.members {
		if m.Netns == netns {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b *member) int { return cmp.Compare(a.IfName, b.IfName) })
	return all
}

// replaces is true for a repeated call, and if the engine has forgotten the address's last user or the container's last run.
func (m *member) replaces(old *member) bool {
	return old.ID == m.ID || old.ContainerID == m.ContainerID && old.Netns != m.Netns ||
		old.Network == m.Network && old.IPAM != nil && old.IPAM.Address == m.IPAM.Address
}

func (m *member) ofDocker() bool { return m.DockerNetwork != "" }

// join returns when the member has its link and its policy. After an error nothing of it is left.
func (s *Server) join(ctx context.Context, m member) (ep endpoint.Endpoint, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweepLocked(ctx)
	for id, old := range s.members {
		if m.replaces(old) {
			if err := s.leaveLocked(ctx, id); err != nil {
				return ep, err
			}
		}
	}
	others := s.membersLocked(m.Netns)
	for i := 0; m.IfName == ""; i++ { // not eth0, which Docker would also give to a link of its own
		if name := fmt.Sprint("mk", i); !slices.ContainsFunc(others, func(o *member) bool { return o.IfName == name }) {
			m.IfName = name
		}
	}
	if err := errors.Join(m.Validate(), s.checkOptions(&m, stored, m.Options, m.IPAM.Gateway)); err != nil {
		return ep, err
	}
	if err := s.save(m.ID+memberSuffix, m, privdir.Unsynced); err != nil {
		return ep, err
	}
	s.members[m.ID] = &m
	if ep, err = s.createLocked(ctx, &m); err == nil {
		err = s.settleLocked(ctx, m.Netns)
	}
	if err != nil {
		return ep, errors.Join(err, s.leaveLocked(context.WithoutCancel(ctx), m.ID))
	}
	return ep, nil
}

func (s *Server) createLocked(ctx context.Context, m *member) (endpoint.Endpoint, error) {
	all := s.membersLocked(m.Netns)
	r, err := policyOf(m, all)
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	var own endpoint.Policy // an operator's changes hold for the new link too
	for _, other := range all {
		if ep, err := s.endpointOf(other); err == nil && ep.Policy != ep.BasePolicy {
			if own, err = allowlist.Rebase(ep.Policy, ep.BasePolicy, r.policy); err != nil {
				return endpoint.Endpoint{}, err
			}
		}
	}
	ep, err := s.engine.Create(ctx, api.CreateRequest{
		Attachment: m.Attachment, Mode: endpoint.Veth, NetnsPath: m.Netns, Pod: endpoint.Pod{Name: m.Name},
		MAC: m.MAC, IPAM: m.IPAM, IPAM6: m.IPAM6, IPMasq: true, NoDNAT: len(m.Ports) == 0,
		HostAccess: r.hostAccess, BasePolicy: r.policy, Policy: own,
	}, nil, endpoint.Process{})
	if err == nil && r.policy == "" && s.dns().Nameservers[0] == anyServer {
		s.log.Warn("the container resolves only its siblings, because the host names no DNS server that it can reach: set resolver.nameservers", "endpoint", m.String())
	}
	hasDefault := func(m *member) bool { ep, err := s.endpointOf(m); return err == nil && ep.MainDefault }
	if err == nil && r.policy != "" && !slices.ContainsFunc(all, hasDefault) {
		err = errForeignGateway
	}
	return ep, err
}

// leave removes a member, if it exists.
func (s *Server) leave(ctx context.Context, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leaveLocked(ctx, id)
}

func (s *Server) leaveLocked(ctx context.Context, id string) error {
	m := s.members[id]
	if m == nil {
		return nil
	}
	// The endpoint goes first. If a later step fails, the sweep finds a member without one.
	if _, err := s.engine.Delete(ctx, api.DeleteRequest{Selector: api.Selector{Attachment: m.Attachment}}, nil, endpoint.Process{}); err != nil {
		return err
	}
	if err := m.unpublish(ctx); err != nil {
		return err
	}
	delete(s.members, id)
	_ = s.settleLocked(ctx, m.Netns) // the sweep tries again, and logs the error
	return s.remove(id + memberSuffix)
}

// forgetLocked is for a member about which its engine will make no further call.
func (s *Server) forgetLocked(ctx context.Context, id string) error {
	return errors.Join(s.leaveLocked(ctx, id), s.remove(id+dockerEndpointSuffix))
}

func (s *Server) storedMembers() (all []*member) {
	for _, name := range s.files(memberSuffix) {
		m := new(member)
		if err := s.load(name, m); err != nil || m.ID+memberSuffix != name { // as after a loss of power
			s.log.Warn("removed the damaged file of a container: restart the container, if it runs", "file", name, "err", errors.Join(err, s.remove(name)))
			continue
		}
		all = append(all, m)
	}
	return all
}

// restore takes over the containers of the last mknetd.
func (s *Server) restore(ctx context.Context) {
	for _, m := range s.storedMembers() {
		s.members[m.ID], s.containers[m.Netns] = m, new(container)
	}
	// Names come first, because the ports of many containers take seconds.
	s.nameSiblingsLocked()
	for _, m := range s.members {
		if !s.isGone(m) {
			_ = s.startRelay(m.Netns, s.containers[m.Netns]) // the sweep tries again, and logs the error
		}
	}
	s.sweep(ctx)
}

// sweep removes forgotten members, and finishes failed changes.
func (s *Server) sweep(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweepLocked(ctx)
	for path, c := range s.containers {
		if c.settled {
			continue
		}
		if err := s.settleLocked(ctx, path); err != nil && ctx.Err() == nil && c.logged != err.Error() {
			c.logged = err.Error()
			s.log.Warn("a container's network is not complete, trying again", "netns", path, "err", err)
		}
	}
}

// sweepLocked removes the members that an engine has forgotten, as dockerd does after a crash.
// Their namespace would never end, because the relays have sockets in it.
func (s *Server) sweepLocked(ctx context.Context) {
	for id, m := range s.members {
		if !s.isGone(m) {
			continue
		}
		if err := s.forgetLocked(ctx, id); err != nil && ctx.Err() == nil {
			s.log.Warn("cannot remove the network of an ended container, trying again", "endpoint", m.String(), "err", err)
		}
	}
}

func (s *Server) isGone(m *member) bool {
	ep, err := s.endpointOf(m)
	if err != nil {
		return api.CodeOf(err) == api.NotFound
	}
	var file unix.Stat_t
	if err := unix.Stat(m.Netns, &file); err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return file.Dev != ep.Namespace.Device || file.Ino != ep.Namespace.Inode
}
