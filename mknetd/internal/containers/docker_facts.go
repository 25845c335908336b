package containers

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"mknet/spec/privdir"
)

// identify adds what dockerd knows about a joining container, but does not tell a driver.
func (s *Server) identify(ctx context.Context, m *member) error {
	known, _ := dockerContainers(ctx, m.DockerNetwork) // else followDocker asks later
	m.Name = known[m.ID].Name
	if id := dockerID(ctx, m.Name); id != "" {
		m.ContainerID = id
		m.confirmed = true
	}
	return ctx.Err()
}

type dockerContainer struct{ id, Name, EndpointID string }

// dockerContainers returns those of a network by their endpoint's ID. A question about the container
// itself would wait for the end of its Join.
func dockerContainers(ctx context.Context, networkID string) (map[string]dockerContainer, error) {
	var reply struct{ Containers map[string]dockerContainer }
	_, err := askDocker(ctx, "/networks/"+url.PathEscape(networkID), &reply)
	all := map[string]dockerContainer{}
	for id, c := range reply.Containers {
		if !strings.HasPrefix(id, "ep-") { // dockerd's key for an endpoint that has not joined
			c.id = id
		}
		all[c.EndpointID] = c
	}
	return all, err
}

// dockerID returns the ID of a container, or nothing. The list of containers does not wait for a Join.
func dockerID(ctx context.Context, name string) string {
	if name == "" {
		return ""
	}
	var found []struct{ ID string }
	filter := fmt.Sprintf(`{"name": [%q]}`, "^/"+regexp.QuoteMeta(name)+"$")
	if _, err := askDocker(ctx, "/containers/json?all=1&filters="+url.QueryEscape(filter), &found); err != nil || len(found) != 1 {
		return ""
	}
	return found[0].ID
}

// followDocker learns the names and IDs that dockerd could not tell during its start, and removes the members
// that it has disconnected while mknetd was down.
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
		if err != nil && !errors.Is(err, errUnknownToDocker) {
			continue // until the next turn
		}
		for _, m := range members {
			if err := s.confirm(ctx, m, known, err == nil); err != nil && ctx.Err() == nil {
				s.log.Warn("cannot follow dockerd", "endpoint", m.String(), "err", err)
			}
		}
	}
}

func (s *Server) confirm(ctx context.Context, m *member, known map[string]dockerContainer, hasNetwork bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, exists := known[m.ID]
	switch {
	case s.members[m.ID] != m, !hasNetwork && m.Name == "": // a second dockerd, with another socket, may own it
		m.confirmed = true
		return nil
	case !hasNetwork:
		return errors.Join(s.forgetLocked(ctx, m.ID), s.remove(m.DockerNetwork+dockerNetworkSuffix))
	case !exists:
		return s.forgetLocked(ctx, m.ID)
	}
	if m.Name, m.confirmed = c.Name, c.id != ""; c.id != m.ContainerID {
		m.LateID = c.id
	}
	if err := s.save(m.ID+memberSuffix, m, privdir.Unsynced); err != nil {
		return err
	}
	return s.settleLocked(ctx, m.Netns)
}
