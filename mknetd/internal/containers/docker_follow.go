package containers

import (
	"context"
	"errors"
	"strings"

	"mknet/spec/privdir"
)

// followDocker learns what dockerd could not tell at a Join, and removes the members that it has
// disconnected while mknetd was down.
func (s *Server) followDocker(ctx context.Context) {
	unconfirmed := map[string][]*member{}
	s.mu.Lock()
	for _, m := range s.members {
		if m.ofDocker() && !m.confirmed {
			unconfirmed[m.DockerNetwork] = append(unconfirmed[m.DockerNetwork], m)
		}
	}
	s.mu.Unlock()
	for id, members := range unconfirmed {
		known, err := dockerContainers(ctx, id)
		for _, m := range members {
			if err := s.confirm(ctx, m, known[m.ID], err); err != nil && ctx.Err() == nil {
				s.log.Warn("cannot follow dockerd", "endpoint", m.String(), "err", err)
			}
		}
	}
}

// confirm takes dockerd's answer about the member. If dockerd is silent or the Join has not ended,
// the member waits for the next turn.
func (s *Server) confirm(ctx context.Context, m *member, c dockerContainer, answer error) error {
	noNetwork := errors.Is(answer, errUnknownToDocker)
	if answer != nil && !noNetwork {
		return nil
	}
	files, _ := readDockerFiles(m.Netns) // without them, the API's answer must do
	// A second dockerd, with another socket, may own the container.
	ofOtherDocker := noNetwork && files != nil && dockerID(ctx, strings.TrimPrefix(files.Name, "/")) != files.ID

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.members[m.ID] != m, noNetwork && m.Name == "":
		m.confirmed = true
		return nil
	case ofOtherDocker:
		c.id = files.ID
	case noNetwork:
		return errors.Join(s.forgetLocked(ctx, m.ID), s.remove(m.DockerNetwork+dockerNetworkSuffix))
	case c.EndpointID == "":
		return s.forgetLocked(ctx, m.ID)
	default:
		m.Name = c.Name
		m.NetworkName = c.network
	}
	m.confirmed = c.id != ""
	if c.id != m.ContainerID {
		m.LateID = c.id
	}
	if files != nil {
		logged := len(m.unmet())
		m.confirmByFiles(files)
		if len(m.unmet()) > logged {
			s.logUnmet(m)
		}
	}
	if err := s.save(m.ID+memberSuffix, m, privdir.Unsynced); err != nil {
		return err
	}
	return s.settleLocked(ctx, m.Netns)
}

func (m *member) confirmByFiles(files *dockerFiles) {
	m.learnContainer(files)
	for name, a := range files.NetworkSettings.Networks {
		if a.EndpointID == m.ID {
			m.NetworkName = name
			m.learnAttachment(a)
			return
		}
	}
	m.confirmed = false
}
