package containers

import "net/netip"

// network is what a user has given to `network create`.
type network struct {
	Subnets  []netip.Prefix // the addresses of siblings
	Internal bool
	Options  map[string]string // only those of lists

	linkOptions
}

// checkNetwork refuses a network in which no container could start.
func (s *Server) checkNetwork(n network, gateways []netip.Addr) error {
	if err := s.checkSubnets(n); err != nil {
		return err
	}
	return s.checkList(n, gateways)
}
