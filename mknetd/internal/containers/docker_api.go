package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"mknet/spec/privdir"
)

// oldestDocker is the first release that makes a container's namespace before it calls Join.
const oldestDocker = 28

// dockerd tells what a driver's calls lack. No list depends on its replies. The timeout is short,
// because a starting dockerd waits for its containers before it answers.
var dockerd = clientOf("/run/docker.sock", time.Second)

var errUnknownToDocker = errors.New("dockerd has no such object")

func clientOf(socket string, timeout time.Duration) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
}

// askDocker returns the version of dockerd, and decodes the reply unless that is nil.
func askDocker(ctx context.Context, path string, reply any) (version string, _ error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker"+path, nil)
	if err != nil {
		return "", err
	}
	r, err := dockerd.Do(req)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	if r.StatusCode == http.StatusNotFound {
		return "", errUnknownToDocker
	} else if r.StatusCode != http.StatusOK {
		return "", fmt.Errorf("dockerd: %s", r.Status)
	}
	if reply != nil {
		err = json.NewDecoder(io.LimitReader(r.Body, maxJSONBytes)).Decode(reply)
	}
	version, _, _ = strings.Cut(strings.TrimPrefix(r.Header.Get("Server"), "Docker/"), " ") // "Docker/28.5.2 (linux)"
	return version, err
}

// checkDockerVersion lets an unknown version pass.
func checkDockerVersion(ctx context.Context) error {
	version, _ := askDocker(ctx, "/_ping", nil) // /version would run three programs
	first, _, _ := strings.Cut(version, ".")
	if major, err := strconv.Atoi(first); err == nil && major < oldestDocker {
		return fmt.Errorf("this is Docker %s, and the driver needs Docker %d or newer", version, oldestDocker)
	}
	return nil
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
