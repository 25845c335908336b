package host

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/published"
	"mknet/internal/traits"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// PublishedPorts returns the object for the Ports of a record. Its rules are shared ones, so EnsureRules checks and
// repairs them.
func (s *Shared) PublishedPorts(ep endpoint.Endpoint) []kernel.Object {
	if len(ep.Ports) == 0 {
		return nil
	}
	return []kernel.Object{{
		Kind:   "ports",
		Name:   ep.Ports[0],
		Where:  endpoint.InHost,
		Ensure: func(ctx context.Context) error { return s.Publish(ctx, ep) },
		Check:  kernel.NoFaults,
		Remove: s.syncForwards,
	}}
}

// Publish makes the rules fit the records, after the Ports of this one have changed.
func (s *Shared) Publish(ctx context.Context, changed endpoint.Endpoint) error {
	if err := s.syncForwards(ctx); err != nil {
		return err
	}
	return redirectUDP(ctx, changed)
}

func (s *Shared) syncForwards(ctx context.Context) (err error) {
	s.portsMu.Lock()
	defer s.portsMu.Unlock()
	for _, fw := range s.firewall.Families() {
		err = errors.Join(err, s.setPortsLocked(ctx, fw, s.ports[fw.Family()].served))
	}
	return err
}

// forwards returns the published ports of all READY endpoints in one family.
func (s *Shared) forwards(f endpoint.Family) (all []firewall.Mapping) {
	publishes := func(ep *endpoint.Endpoint) bool {
		return len(ep.Ports) > 0 && ep.State == endpoint.Ready && !ep.IP(f).IsZero()
	}
	for _, ep := range s.store.Select(publishes) {
		for _, p := range published.Parse(ep.Ports) {
			m := firewall.Mapping{
				Port: firewall.Port{Protocol: p.Protocol, Number: p.HostPort},
				Host: p.Address(),
				To:   netip.AddrPortFrom(ep.IP(f).Address, p.ContainerPort),
				Held: traits.Of(ep).HoldsPorts,
			}
			ofOtherFamily := m.Host.IsValid() && endpoint.FamilyOf(m.Host) != f
			if ofOtherFamily || (m.Held && m.Host == netip.IPv6Loopback()) {
				continue
			}
			if m.Host.IsUnspecified() {
				m.Host = netip.Addr{}
			}
			all = append(all, m)
		}
	}
	return all
}

// redirectUDP deletes the flows to published ports that have begun without their rule. They would miss the
// endpoint for as long as they send.
func redirectUDP(ctx context.Context, eps ...endpoint.Endpoint) error {
	servers := map[uint16][]netip.Addr{}
	for _, ep := range eps {
		for _, p := range published.Parse(ep.Ports) {
			if p.Protocol == "udp" {
				servers[p.HostPort] = append(servers[p.HostPort], ep.Addresses()...)
			}
		}
	}
	if len(servers) == 0 {
		return nil
	}
	own, err := links.HostAddresses()
	if err != nil {
		return err
	}
	return conntrack.DeleteIf(ctx, func(e *conntrack.Entry) bool {
		right := servers[e.Original.ToPort]
		if right == nil || e.Original.Protocol != unix.IPPROTO_UDP || slices.Contains(right, e.Reply.From.Addr()) {
			return false
		}
		return e.Original.To.Addr().IsLoopback() || slices.Contains(own, e.Original.To.Addr())
	})
}
