package containers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// replaces is true for a repeated call, and if the engine has forgotten the address's last user or the container's last run.
func (m *member) replaces(old *member) bool {
	return old.ID == m.ID || old.ContainerID == m.ContainerID && old.Netns != m.Netns ||
		old.Network == m.Network && old.IPAM != nil && old.IPAM.Address == m.IPAM.Address
}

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
		if name := fmt.Sprint(m.Net.linkPrefix(), i); !slices.ContainsFunc(others, func(o *member) bool { return o.IfName == name }) {
			m.IfName = name
		}
	}
	if err := errors.Join(m.Validate(), s.checkOptions(&m, stored, m.Options, m.IPAM.Gateway)); err != nil {
		return ep, err
	}
	if m.ofDocker() {
		m.handover = handover{DockerPrefix: dockerPrefix(&m, others), Arriving: true, joined: time.Now()}
	}
	if err := s.save(m.ID+memberSuffix, m, privdir.Unsynced); err != nil {
		return ep, err
	}
	s.members[m.ID] = &m
	unlist := s.undoListed(&m)
	ep, err = s.createLocked(ctx, &m)
	if err == nil {
		err = s.settleLocked(ctx, m.Netns)
	}
	if err != nil {
		return ep, errors.Join(err, unlist(), s.leaveLocked(context.WithoutCancel(ctx), m.ID))
	}
	return ep, nil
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
	if err := s.unpublish(ctx, m); err != nil {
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
