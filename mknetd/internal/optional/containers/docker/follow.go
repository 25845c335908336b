package docker

import (
	"context"
	"errors"
	"strings"

	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
)

// Follow learns what dockerd could not tell at a Join, and removes the members that it has
// disconnected while mknetd was down.
func (s *Protocol) Follow(ctx context.Context) {
	unconfirmed := map[string][]wanted.Member{}
	for _, m := range s.Members.Members() {
		if m.OfDocker() && !m.Confirmed {
			unconfirmed[m.DockerNetwork] = append(unconfirmed[m.DockerNetwork], m)
		}
	}
	for id, all := range unconfirmed {
		known, err := dockerContainers(ctx, id)
		for _, m := range all {
			if err := s.confirm(ctx, m, known[m.ID], err); err != nil && ctx.Err() == nil {
				s.Log.Warn("cannot follow dockerd", "endpoint", m.String(), "err", err, "name", m.Name)
			}
		}
	}
}

// confirm takes dockerd's answer about the member. If dockerd is silent or the Join has not ended,
// the member waits for the next turn.
func (s *Protocol) confirm(ctx context.Context, m wanted.Member, c dockerContainer, answer error) error {
	noNetwork := errors.Is(answer, errUnknownToDocker)
	if answer != nil && !noNetwork {
		return nil
	}
	files, _ := readDockerFiles(m.Netns) // without them, the API's answer must do
	// A second dockerd, with another socket, may own the container.
	ofOtherDocker := noNetwork && files != nil && dockerID(ctx, strings.TrimPrefix(files.Name, "/")) != files.ID

	switch {
	case noNetwork && m.Name == "":
		return s.Members.Amend(ctx, m, func(m *wanted.Member) { m.Confirmed = true })
	case ofOtherDocker:
		c = dockerContainer{id: files.ID, Name: m.Name, network: m.NetworkName}
	case noNetwork:
		return errors.Join(s.Members.Leave(ctx, m.ID), s.Store.Remove(m.DockerNetwork+store.DockerNetworkSuffix))
	case c.EndpointID == "":
		return s.Members.Leave(ctx, m.ID)
	}
	return s.Members.Amend(ctx, m, func(m *wanted.Member) {
		m.Name = c.Name
		m.NetworkName = c.network
		m.Confirmed = c.id != ""
		if c.id != m.ContainerID {
			m.LateID = c.id
		}
		checkIPTables(m)
		if files != nil {
			confirmByFiles(m, files)
		}
	})
}

func confirmByFiles(m *wanted.Member, files *dockerFiles) {
	learnContainer(m, files)
	for name, a := range files.NetworkSettings.Networks {
		if a.EndpointID == m.ID {
			m.NetworkName = name
			learnAttachment(m, a)
			return
		}
	}
	m.Confirmed = false
}
