package containers

import (
	"os"

	"mknet/mknetd/internal/kernel/hostdns"
	"mknet/mknetd/internal/names/dockerdns"
	"mknet/spec/endpoint"
)

// anyServer serves if the host names only servers on its loopback: mknet redirects the queries.
const anyServer = "192.0.2.53"

// dns returns the host's DNS settings, without the servers that a container cannot reach.
func (s *Server) dns() endpoint.DNS {
	dns := hostdns.ForChild(endpoint.DNS{}, s.cfg.Resolver, false, os.DirFS("/"))
	if len(dns.Nameservers) == 0 {
		dns.Nameservers = []string{anyServer}
	}
	return dns
}

func (s *Server) startRelay(path string, c *container) (err error) {
	if c.names == nil {
		c.names, err = dockerdns.Start(path, &c.siblings, func() []string { return s.dns().Nameservers }, s.log)
	}
	return err
}

// nameSiblingsLocked tells each container of podman the names in its networks.
func (s *Server) nameSiblingsLocked() {
	zones, visible := map[string]dockerdns.Zone{}, map[string][]dockerdns.Zone{}
	for _, m := range s.members {
		if m.ofDocker() {
			continue
		}
		if zones[m.Network] == nil {
			zones[m.Network] = dockerdns.Zone{}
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
