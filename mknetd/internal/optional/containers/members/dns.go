package members

import (
	"net/netip"
	"os"
	"slices"

	"mknet/internal/linux/hostdns"
	"mknet/mknetd/internal/names/dockerdns"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// dnsServers returns those of the host that a container can reach.
func (k *Keeper) dnsServers() []string {
	return hostdns.ForChild(endpoint.DNS{}, k.cfg.Resolver, false, os.DirFS("/")).Nameservers
}

// startRelay also tells a running relay the container's present members.
func (k *Keeper) startRelay(path string, c *container) (err error) {
	var links []endpoint.Generation
	for _, m := range k.membersLocked(path) {
		if ep, err := k.endpointOf(m); err == nil {
			links = append(links, ep.Generation)
		}
	}
	way := func() dockerdns.Way { return k.wayOfQueries(links) }
	if c.names != nil {
		c.names.SetWay(way)
		return nil
	}
	c.names, err = dockerdns.Start(path, &c.siblings, k.dnsServers, way, k.log.With("name", k.nameLocked(path)))
	return err
}

// wayOfQueries opens the host's own server only to a container that may ask any server of the internet.
func (k *Keeper) wayOfQueries(links []endpoint.Generation) dockerdns.Way {
	admitted := func(server netip.Addr) (count int) {
		query := enforcer.Flow{Direction: policy.Egress, Peer: server, Protocol: policy.UDP, Port: 53}
		for _, link := range links {
			if k.engine.Admits(link, query) {
				count++
			}
		}
		return count
	}
	if slices.ContainsFunc(links, k.engine.UsesResolver) {
		return dockerdns.ToResolver
	}
	if len(links) > 0 && admitted(dockerdns.Placeholder) == len(links) {
		return dockerdns.ToHost
	}
	for _, text := range k.dnsServers() {
		if server, err := netip.ParseAddr(text); err == nil && admitted(server) > 0 {
			return dockerdns.ToServers
		}
	}
	return dockerdns.Nowhere
}

// nameSiblingsLocked tells each container of podman the names in its networks.
func (k *Keeper) nameSiblingsLocked() {
	zones := map[string]*dockerdns.Zone{}
	visible := map[string][]*dockerdns.Zone{}
	for _, m := range k.members {
		if m.OfDocker() {
			continue
		}
		if zones[m.Network] == nil {
			zones[m.Network] = new(dockerdns.Zone)
		}
		for _, a := range m.Addresses() {
			zones[m.Network].Add(a.Address.Addr(), append([]string{m.Name}, m.Aliases...))
		}
		visible[m.Netns] = append(visible[m.Netns], zones[m.Network])
	}
	for path, c := range k.containers {
		if visible[path] != nil {
			c.siblings.Set(visible[path])
		}
	}
}
