package host

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/traits"
	"mknet/spec/endpoint"
)

// subnets are the subnets of pods that are no pool: those of IPAM plugins, and pools that have left
// the configuration. Like a pool, each needs a routing rule, see links.Host.RoutePools.
type subnets struct {
	sync.Mutex                                               // also held while the rules change
	users      map[netip.Prefix]map[endpoint.Generation]bool // true: the unused addresses must be closed
}

// outsidePools returns the endpoint's subnets that are no pool.
func outsidePools(ep endpoint.Endpoint, cfg config.Config) (list []netip.Prefix) {
	for _, ip := range ep.IPs() {
		inPodPool := slices.ContainsFunc(cfg.PodPools, func(p endpoint.Pool) bool {
			return p.Prefix == ip.Subnet || p.Prefix6 == ip.Subnet
		})
		inChildPool := ip.Subnet == cfg.ChildPool6 || (!ep.Mode.IsPod() && ip.Family() == endpoint.IPv4)
		if !inPodPool && !inChildPool {
			list = append(list, ip.Subnet)
		}
	}
	return list
}

func newSubnets(all []endpoint.Endpoint, cfg config.Config) *subnets {
	s := &subnets{users: map[netip.Prefix]map[endpoint.Generation]bool{}}
	for _, ep := range all {
		for _, subnet := range outsidePools(ep, cfg) {
			s.addLocked(subnet, ep)
		}
	}
	return s
}

func (s *subnets) addLocked(subnet netip.Prefix, user endpoint.Endpoint) {
	if s.users[subnet] == nil {
		s.users[subnet] = map[endpoint.Generation]bool{}
	}
	s.users[subnet][user.Generation] = traits.Of(user).OwnsSubnet
}

func (s *subnets) closedLocked() (list []netip.Prefix) {
	for subnet, users := range s.users {
		if slices.Contains(slices.Collect(maps.Values(users)), true) {
			list = append(list, subnet)
		}
	}
	return list
}

// SubnetRule returns the rules for an endpoint's subnets. Each goes with its subnet's
// last endpoint, and RoutePools repairs it.
func (s *Shared) SubnetRule(ep endpoint.Endpoint) (rules []kernel.Object) {
	closeUnusedLocked := func() error {
		if !traits.Of(ep).OwnsSubnet {
			return nil
		}
		return s.links.CloseUnusedAddresses(s.subnets.closedLocked())
	}
	for _, subnet := range outsidePools(ep, s.cfg.Config) {
		rules = append(rules, kernel.Object{
			Kind:  links.KindRule,
			Name:  "to " + subnet.String(),
			Where: endpoint.InHost,
			Check: kernel.NoFaults,
			Ensure: func(context.Context) error {
				s.subnets.Lock()
				defer s.subnets.Unlock()
				s.subnets.addLocked(subnet, ep)
				return errors.Join(s.links.EnsurePoolRule(subnet), closeUnusedLocked())
			},
			Remove: func(context.Context) error {
				s.subnets.Lock()
				defer s.subnets.Unlock()
				delete(s.subnets.users[subnet], ep.Generation)
				if len(s.subnets.users[subnet]) > 0 {
					return nil
				}
				delete(s.subnets.users, subnet)
				return errors.Join(closeUnusedLocked(), s.links.RemovePoolRule(subnet))
			},
		})
	}
	return rules
}

// RoutePools repairs the routing rules of all pools and subnets.
func (s *Shared) RoutePools(ctx context.Context) error {
	remote, err := s.firewall.Remote(ctx)
	if err != nil {
		return err
	}
	s.subnets.Lock()
	defer s.subnets.Unlock()
	all := s.Ranges()
	for p := range s.subnets.users {
		all = append(all, links.Range{Prefix: p})
	}
	return errors.Join(s.links.RoutePools(all, remote), s.links.CloseUnusedAddresses(s.subnets.closedLocked()))
}
