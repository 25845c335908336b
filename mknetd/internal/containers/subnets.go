package containers

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/links"
)

// checkSubnets refuses a subnet that is in use.
func (s *Server) checkSubnets(n network) error {
	used := links.Ranges(s.cfg.Pools(), s.cfg.PodPools)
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
