package containers

import (
	"cmp"
	"context"
	"io"
	"slices"

	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// publishing is what a member knows about its container's published ports.
type publishing struct {
	Publishes bool // the ports lead to this member

	held      []io.Closer // see port.hold
	published bool        // by this process
}

// mayPublish is false if no port will ever lead to this member.
func (m *member) mayPublish() bool { return len(m.Ports) > 0 }

// choosePublisher stores its choice before any rule exists, so that a crash leaves no rules behind.
func (s *Server) choosePublisher(all []*member) error {
	i := slices.IndexFunc(all, (*member).mayPublish)
	if i < 0 || slices.ContainsFunc(all, func(m *member) bool { return m.Publishes }) {
		return nil
	}
	all[i].Publishes = true
	return s.save(all[i].ID+memberSuffix, all[i], privdir.Unsynced)
}

// shownPorts returns the ports for `mknetd endpoints`.
func (m *member) shownPorts() (shown []string) {
	if !m.Publishes {
		return nil
	}
	byHostPort := func(a, b port) int { return cmp.Compare(a.HostPort, b.HostPort) }
	for _, p := range slices.SortedStableFunc(slices.Values(m.Ports), byHostPort) {
		shown = append(shown, p.String())
	}
	return shown
}

func (s *Server) settlePorts(ctx context.Context, m *member, ep endpoint.Endpoint) error {
	if !m.Publishes || m.published {
		return nil
	}
	err := m.publish(ctx, ep)
	m.published = err == nil
	return err
}
