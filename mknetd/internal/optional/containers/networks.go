package containers

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/optional/containers/members"
	"mknet/mknetd/internal/optional/containers/podman"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

// checkNetwork completes a new network, or refuses it if no container could start there.
func (s *Server) checkNetwork(n *wanted.Network, gateways []netip.Addr) error {
	if err := s.checkSubnets(n); err != nil {
		return err
	}
	if err := takeListFile(n); err != nil {
		return fmt.Errorf("option list=%.200q: %w", n.ListFile, err)
	}
	m := &wanted.Member{Net: *n}
	if err := members.CheckOptions(s.log, m, allowlist.Options{}, n.Options, gateways...); err != nil {
		return err
	}
	warnings, err := m.CheckLimits()
	for _, warning := range warnings {
		s.log.Warn("option allow of a new network may mislead", "warning", warning)
	}
	return err
}

// checkSubnets refuses a subnet that is in use.
func (s *Server) checkSubnets(n *wanted.Network) error {
	used := append(s.pools(), podman.Subnets()...)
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

// containerSubnets returns those of podman's networks, and of Docker's networks with this driver.
func (s *Server) containerSubnets() []links.Range {
	all := podman.Subnets()
	for _, n := range s.docker.Networks() {
		for _, subnet := range n.Net.Subnets {
			all = append(all, links.Range{Name: "network of Docker", Prefix: subnet})
		}
	}
	return all
}

// networks returns those of both engines, without an operator's changes. Only the wanted name is sure to be there.
func (s *Server) networks(ctx context.Context, wantedName string) []wanted.NamedNetwork {
	running := s.members.Members()
	return append(s.docker.NamedNetworks(ctx, wantedName, running), podmanNetworks(running)...)
}

func podmanNetworks(running []wanted.Member) []wanted.NamedNetwork {
	all := podman.Networks()
	for _, m := range running { // podman may have its files elsewhere
		isKnown := slices.ContainsFunc(all, func(n wanted.NamedNetwork) bool { return n.Attached == m.Network })
		if !isKnown && !m.OfDocker() {
			all = append(all, members.NetworkOf(&m))
		}
	}
	return all
}

// findNetwork takes the name that the engine shows, that of `mknetd endpoints -o wide`, or an ID of Docker.
func (s *Server) findNetwork(ctx context.Context, name string) (wanted.NamedNetwork, error) {
	const shortID = 12
	found := slices.DeleteFunc(s.networks(ctx, name), func(n wanted.NamedNetwork) bool {
		return n.Name != name && n.Attached != name && (len(name) < shortID || !strings.HasPrefix(n.ID, name))
	})
	switch len(found) {
	case 0:
		return wanted.NamedNetwork{}, api.Errorf(api.NotFound, "no network with the driver mknet has the name %.200q "+
			"(see `docker network ls` or `podman network ls`; Compose puts the project's name in front, as in shop_default)", name)
	case 1:
		return found[0], nil
	}
	return wanted.NamedNetwork{}, api.Errorf(api.InvalidArgument, "%q names %d networks: write %s or %s",
		name, len(found), found[0].Attached, found[1].Attached)
}
