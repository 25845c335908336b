package containers

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"mknet/mknetd/internal/kernel/links"
)

// checkSubnets refuses a subnet that is in use.
func (s *Server) checkSubnets(n network) error {
	used := append(s.pools(), podmanSubnets()...)
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	for _, a := range addresses { // the first container would cut the host off that network
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			used = append(used, links.Range{Name: "host's network", Prefix: p.Masked()})
		}
	}
	for _, ours := range used {
		if i := slices.IndexFunc(n.Subnets, ours.Prefix.Overlaps); i >= 0 {
			return fmt.Errorf("subnet %s overlaps the %s (%s): choose another with --subnet", n.Subnets[i], ours.Name, ours.Prefix)
		}
	}
	return nil
}

func (s *Server) pools() []links.Range { return links.Ranges(s.cfg.Pools(), s.cfg.PodPools) }

// podmanSubnets reads podman's files, because a network without a running container has no address on the host.
func podmanSubnets() (used []links.Range) {
	files, _ := filepath.Glob(podmanNetworkFiles) // the pattern is valid
	for _, file := range files {
		var n podmanNetwork
		text, err := os.ReadFile(file)
		if err != nil || json.Unmarshal(text, &n) != nil {
			continue // as podman does
		}
		for _, s := range n.Subnets {
			used = append(used, links.Range{Name: "network " + n.Name + " of podman", Prefix: s.Subnet.Masked()})
		}
	}
	return used
}

// containerSubnets returns those of podman's networks, and of Docker's networks with this driver.
func (s *Server) containerSubnets() []links.Range {
	all := podmanSubnets()
	for _, file := range s.files(dockerNetworkSuffix) {
		var n dockerNetwork
		_ = s.load(file, &n) // no container starts in a network with a damaged file
		for _, subnet := range n.Subnets {
			all = append(all, links.Range{Name: "network of Docker", Prefix: subnet})
		}
	}
	return all
}
