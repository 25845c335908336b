package containers

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mknet/internal/loopback"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/names/dockerdns"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/endpoint"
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

	cancelLookups context.CancelFunc // see openExtraHostsLocked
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
		if c.toHost != nil {
			c.toHost.Close()
		}
		c.endLookups()
		return nil
	}
	var o override
	defer func() { c.settled = err == nil && !o.unknown }()
	s.followLists(all)
	if err := s.markListed(all); err != nil {
		return err
	}
	o, err = s.overrideLocked(ctx, all)
	if err != nil {
		return err
	}
	// No error of these steps may keep a changed list from the container.
	err = errors.Join(s.choosePublisher(all), s.startRelay(path, c), s.routeDefault(ctx, all))
	var r rights
	var toHost allowlist.Set
	for _, m := range all {
		var wrong error
		r, wrong = o.rightsOf(m, all)
		if wrong != nil {
			return wrong
		}
		err = errors.Join(err, s.settleMember(ctx, m, r))
		toHost = toHost.Plus(allowlist.Set{HostPorts: r.list.Ports().Localhost})
	}
	if len(r.warnings) > 0 && !slices.Equal(r.warnings, c.warnings) {
		s.log.Warn("option allow of a container may mislead", "endpoint", all[0].String(), "warnings", r.warnings)
	}
	c.warnings = r.warnings
	if o.isOld() && err == nil { // the records have its changes now
		_, err = s.overrideLocked(ctx, all)
	}
	s.openExtraHostsLocked(c, all)
	return errors.Join(err, c.openHost(path, toHost.HostPorts))
}

// openHost lets these ports of the container's localhost lead to the host's. It resets only the connections
// of ports that close.
func (c *container) openHost(path string, numbers []uint16) (err error) {
	if slices.Equal(numbers, c.hostPorts) {
		return nil
	}
	if c.toHost == nil {
		c.toHost, err = loopback.StartLimited(loopback.Here, withLoopback(path), nil, hostConnections)
		if err != nil {
			return fmt.Errorf("allow localhost: %w", err)
		}
	}
	for _, number := range c.hostPorts {
		if !slices.Contains(numbers, number) {
			c.toHost.Remove([]loopback.Port{{Host: number, Inside: number}})
		}
	}
	c.hostPorts = nil
	for _, number := range numbers { // one by one, because the container may use one of them itself
		if _, failed := c.toHost.Add([]loopback.Port{{Host: number, Inside: number}}); failed != nil {
			err = fmt.Errorf("allow localhost: %w", failed)
			continue
		}
		c.hostPorts = append(c.hostPorts, number)
	}
	return err
}

// withLoopback opens a namespace only while the relay makes a socket in it.
func withLoopback(path string) loopback.NamespaceFunc {
	return func(f func() error) error {
		ns, err := netns.Open(path)
		if err != nil {
			return err
		}
		defer ns.Close()
		if err := ns.LoopbackUp(); err != nil {
			return err
		}
		return ns.Do(f)
	}
}

func (s *Server) settleMember(ctx context.Context, m *member, r rights) error {
	ep, err := s.endpointOf(m)
	if err != nil {
		return err
	}
	ep.Pod = endpoint.Pod{Name: m.Name, UID: m.LateID}
	ep.HostAccess = r.hostAccess
	ep.Ports = m.shownPorts()
	if err := s.engine.Amend(ctx, ep, r.list); err != nil {
		return err
	}
	return s.settlePorts(ctx, m, ep)
}
