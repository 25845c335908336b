package containers

import (
	"net/netip"
	"os"
	"slices"

	"mknet/mknetd/internal/names/dockerdns"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/mknetd/internal/system/hostdns"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// dnsServers returns those of the host that a container can reach.
func (s *Server) dnsServers() []string {
	return hostdns.ForChild(endpoint.DNS{}, s.cfg.Resolver, false, os.DirFS("/")).Nameservers
}

// startRelay also tells a running relay the container's present members.
func (s *Server) startRelay(path string, c *container) (err error) {
	var links []endpoint.Generation
	for _, m := range s.membersLocked(path) {
		if ep, err := s.endpointOf(m); err == nil {
			links = append(links, ep.Generation)
		}
	}
	way := func() dockerdns.Way { return s.wayOfQueries(links) }
	if c.names != nil {
		c.names.SetWay(way)
		return nil
	}
	c.names, err = dockerdns.Start(path, &c.siblings, s.dnsServers, way, s.log)
	return err
}

// wayOfQueries opens the host's own server only to a container that may ask any server of the internet.
func (s *Server) wayOfQueries(links []endpoint.Generation) dockerdns.Way {
	admitted := func(server netip.Addr) (count int) {
		query := enforcer.Flow{Direction: policy.Egress, Peer: server, Protocol: policy.UDP, Port: 53}
		for _, link := range links {
			if s.engine.Admits(link, query) {
				count++
			}
		}
		return count
	}
	if slices.ContainsFunc(links, s.engine.UsesResolver) {
		return dockerdns.ToResolver
	}
	if len(links) > 0 && admitted(dockerdns.Placeholder) == len(links) {
		return dockerdns.ToHost
	}
	for _, text := range s.dnsServers() {
		if server, err := netip.ParseAddr(text); err == nil && admitted(server) > 0 {
			return dockerdns.ToServers
		}
	}
	return dockerdns.Nowhere
}

// nameSiblingsLocked tells each container of podman the names in its networks.
func (s *Server) nameSiblingsLocked() {
	zones, visible := map[string]*dockerdns.Zone{}, map[string][]*dockerdns.Zone{}
	for _, m := range s.members {
		if m.ofDocker() {
			continue
		}
		if zones[m.Network] == nil {
			zones[m.Network] = new(dockerdns.Zone)
		}
		for _, a := range m.addresses() {
			zones[m.Network].Add(a.Address.Addr(), append([]string{m.Name}, m.Aliases...))
		}
		visible[m.Netns] = append(visible[m.Netns], zones[m.Network])
	}
	for path, c := range s.containers {
		if visible[path] != nil {
			c.siblings.Set(visible[path])
		}
	}
}
