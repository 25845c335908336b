package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"mknet/mknetd/internal/kernel/hostdns"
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
	// anyServer serves if the host names only servers on its loopback: mknet redirects the queries.
	anyServer = "192.0.2.53"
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

// dns returns the host's DNS settings, without the servers that a container cannot reach.
func (s *Server) dns() endpoint.DNS {
	dns := hostdns.ForChild(endpoint.DNS{}, s.cfg.Resolver, false, os.DirFS("/"))
	if len(dns.Nameservers) == 0 {
		dns.Nameservers = []string{anyServer}
	}
	return dns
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
	if err := s.assignRoles(all); err != nil {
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

func (s *Server) startRelay(path string, c *container) (err error) {
	if c.names == nil {
		c.names, err = dockerdns.Start(path, &c.siblings, func() []string { return s.dns().Nameservers }, s.log)
	}
	return err
}

// assignRoles sets Publishes and Listed. It stores them first, so that a crash leaves no rules behind.
func (s *Server) assignRoles(all []*member) (err error) {
	listed := slices.ContainsFunc(all, (*member).isListed)
	for _, m := range all {
		publishes := m.Publishes || len(m.Ports) > 0 && !slices.ContainsFunc(all, func(m *member) bool { return m.Publishes })
		if m.Publishes != publishes || m.isListed() != listed {
			m.Publishes, m.Listed = publishes, listed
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
	ep.Pod, ep.BasePolicy, ep.HostAccess, ep.Ports = endpoint.Pod{Name: m.Name, UID: m.LateID}, r.policy, r.hostAccess, nil
	if m.Publishes {
		for _, p := range slices.SortedStableFunc(slices.Values(m.Ports), func(a, b port) int { return cmp.Compare(a.HostPort, b.HostPort) }) {
			ep.Ports = append(ep.Ports, p.String())
		}
	}
	if err = s.engine.Amend(ctx, ep); err == nil && m.Publishes && !m.published {
		err = m.publish(ctx, ep)
		m.published = err == nil
	}
	return err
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
