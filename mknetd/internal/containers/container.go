package containers

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/loopback"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/names/dockerdns"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

const (
	// hostConnections limits one container's connections to ports of the host, because each takes two
	// of mknetd's descriptors. More connections wait.
	hostConnections = 512
)

// container has what the members of one namespace share.
type container struct {
	names     *dockerdns.Relay
	siblings  dockerdns.Siblings // only for podman
	toHost    *loopback.Relay
	hostPorts []uint16 // of toHost
	warnings  []string // of its lists, as last logged
	settled   bool
	logged    string // the last error
}

// settleLocked fits a container's policies, ports and relays to its present members.
func (s *Server) settleLocked(ctx context.Context, path string) (err error) {
	c, all := s.containers[path], s.membersLocked(path)
	if c == nil {
		c = new(container)
		s.containers[path] = c
	}
	s.nameSiblingsLocked()
	if len(all) == 0 {
		delete(s.containers, path)
		if c.names != nil {
			c.names.Close()
		}
		return c.openHost(path, nil)
	}
	defer func() { c.settled = err == nil }()
	if err := errors.Join(s.markListed(all), s.choosePublisher(all)); err != nil {
		return err
	}
	err = s.startRelay(path, c)
	var r rights
	for _, m := range all {
		var wrong error
		if r, wrong = policyOf(m, all); wrong != nil {
			return wrong
		}
		err = errors.Join(err, s.settleMember(ctx, m, r))
	}
	if len(r.warnings) > 0 && !slices.Equal(r.warnings, c.warnings) {
		s.log.Warn("option allow of a container may mislead", "endpoint", all[0].String(), "warnings", r.warnings)
	}
	c.warnings = r.warnings
	return errors.Join(err, c.openHost(path, r.hostPorts))
}

// openHost lets these ports of the container's localhost lead to the host's.
func (c *container) openHost(path string, numbers []uint16) error {
	if slices.Equal(numbers, c.hostPorts) {
		return nil
	}
	if c.toHost != nil {
		c.toHost.Close()
		c.toHost, c.hostPorts = nil, nil
	}
	if len(numbers) == 0 {
		return nil
	}
	ns, err := netns.Open(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	var ports []loopback.Port
	for _, number := range numbers {
		ports = append(ports, loopback.Port{Host: number, Inside: number})
	}
	if err = ns.LoopbackUp(); err == nil {
		c.toHost, err = loopback.StartLimited(loopback.Here, ns, ports, hostConnections)
	}
	if err != nil {
		return fmt.Errorf("allow localhost: %w", err)
	}
	c.hostPorts = numbers
	return nil
}

// markListed keeps a container confined if it loses the network with the list.
func (s *Server) markListed(all []*member) (err error) {
	listed := slices.ContainsFunc(all, (*member).isListed)
	for _, m := range all {
		if m.isListed() != listed {
			m.Listed = listed
			err = errors.Join(err, s.save(m.ID+memberSuffix, m, privdir.Unsynced))
		}
	}
	return err
}

func (s *Server) settleMember(ctx context.Context, m *member, r rights) error {
	ep, err := s.endpointOf(m)
	if err != nil {
		return err
	}
	ep.Pod = endpoint.Pod{Name: m.Name, UID: m.LateID}
	ep.BasePolicy = r.policy
	ep.HostAccess = r.hostAccess
	ep.Ports = m.shownPorts()
	if err := s.engine.Amend(ctx, ep); err != nil {
		return err
	}
	return s.settlePorts(ctx, m, ep)
}
