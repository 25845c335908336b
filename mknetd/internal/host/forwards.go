package host

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records/published"
	"mknet/mknetd/internal/traits"
	"mknet/spec/endpoint"
)

// PublishedPorts returns the object for the ports that lead to an endpoint: its own, or those of another link of its
// container. Its rules are shared ones, so EnsureRules checks and repairs them.
func (s *Shared) PublishedPorts(ep endpoint.Endpoint) []kernel.Object {
	ensure := func(ctx context.Context) error { return s.Publish(ctx, ep) }
	ports := ep.Ports
	if len(ports) == 0 && servesSiblings(ep) {
		ensure = kernel.NoChange // the driver calls Publish after the ADD
		for _, other := range s.store.ByNamespace(ep.Namespace) {
			ports = slices.Concat(ports, other.Ports)
		}
	}
	if len(ports) == 0 {
		return nil
	}
	return []kernel.Object{{
		Kind:   "ports",
		Name:   ports[0],
		Where:  endpoint.InHost,
		Ensure: ensure,
		Check:  kernel.NoFaults,
		Remove: s.syncForwards,
	}}
}

// Publish makes the rules fit the records, after the Ports of this one have changed.
func (s *Shared) Publish(ctx context.Context, changed endpoint.Endpoint) error {
	if err := s.syncForwards(ctx); err != nil {
		return err
	}
	return s.redirectUDP(ctx, changed)
}

// CheckUnpublished returns an error if mknetd or portmap has published a port that the endpoint wants.
func (s *Shared) CheckUnpublished(ctx context.Context, ep endpoint.Endpoint, wanted []published.Port) error {
	ep.Ports = published.Texts(wanted)
	for _, fw := range s.firewall.Families() {
		taken, err := fw.Published(ctx)
		if err != nil {
			return err
		}
		taken = append(taken, s.forwards(fw.Family())...)
		for _, m := range mappingsOf(ep, fw.Family()) {
			if i := slices.IndexFunc(taken, m.Overlaps); i >= 0 {
				return fmt.Errorf("the host's port %s is taken: it leads to %s", m.Port, taken[i].To)
			}
		}
	}
	return nil
}

// EndConnections deletes the flows that have reached an endpoint by ports that are now closed, and resets
// their clients.
func (s *Shared) EndConnections(ctx context.Context, ep endpoint.Endpoint, closed []published.Port) error {
	if len(closed) == 0 {
		return nil
	}
	addresses := ep.Addresses()
	established := map[conntrack.Tuple]bool{}
	err := conntrack.DeleteIf(ctx, func(e *conntrack.Entry) bool {
		usesPort := func(p published.Port) bool {
			atAddress := !p.Address().IsValid() || p.Address().IsUnspecified() || p.Address() == e.Original.To.Addr()
			sameProtocol := (p.Protocol == "udp") == (e.Original.Protocol == unix.IPPROTO_UDP)
			return atAddress && sameProtocol && p.HostPort == e.Original.ToPort
		}
		translated := e.Original.To != e.Reply.From
		ends := translated && slices.Contains(addresses, e.Reply.From.Addr()) && slices.ContainsFunc(closed, usesPort)
		if ends && e.TCPState == nl.TCP_CONNTRACK_ESTABLISHED {
			established[e.Original] = true
		}
		return ends
	})
	for flow := range established {
		_ = provokeReset(flow) // else the client gets its reset when it sends again
	}
	return err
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
		own := mappingsOf(ep, f)
		all = append(all, own...)
		for _, link := range s.otherLinks(ep) {
			all = append(all, forSiblings(own, link)...)
		}
	}
	return all
}

// Published returns the ports that mknetd or portmap has published for an endpoint.
func (s *Shared) Published(ep endpoint.Endpoint, f endpoint.Family) []firewall.Mapping {
	all := mappingsOf(ep, f)
	for _, m := range s.ports[f].lastReading() {
		if m.To.Addr() == ep.IP(f).Address {
			all = append(all, m)
		}
	}
	return all
}

// mappingsOf returns the ports of a record that need DNAT in one family.
func mappingsOf(ep endpoint.Endpoint, f endpoint.Family) (all []firewall.Mapping) {
	for _, p := range published.Parse(ep.Ports) {
		m := firewall.Mapping{
			Port: firewall.Port{Protocol: p.Protocol, Number: p.HostPort},
			Host: p.Address(),
			To:   netip.AddrPortFrom(ep.IP(f).Address, p.ContainerPort),
			Held: traits.Of(ep).HoldsPorts || ep.Mode.IsChild(),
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
	return all
}

// servesSiblings is true for a link that takes its own subnet's calls to the container's published ports. The
// container replies to that subnet by this link, and a sibling's list allows only this link's address.
func servesSiblings(ep endpoint.Endpoint) bool { return traits.Of(ep).PublishesPorts && !ep.NoDNAT }

// otherLinks returns the addresses of the container's other links that serve their siblings.
func (s *Shared) otherLinks(publisher endpoint.Endpoint) (all []endpoint.IP) {
	for _, ep := range s.store.ByNamespace(publisher.Namespace) {
		if ep.Generation != publisher.Generation && ep.State == endpoint.Ready && servesSiblings(ep) {
			all = append(all, ep.IPs()...)
		}
	}
	return all
}

// forSiblings returns copies of the ports that lead a link's subnet to that link.
func forSiblings(ports []firewall.Mapping, link endpoint.IP) (all []firewall.Mapping) {
	for _, m := range ports {
		if link.Family() == endpoint.FamilyOf(m.To.Addr()) && !m.Host.IsLoopback() {
			m.From = link.Subnet.Masked()
			m.To = netip.AddrPortFrom(link.Address, m.To.Port())
			all = append(all, m)
		}
	}
	return all
}

// server has the addresses of a container with published ports.
type server struct {
	publisher  []netip.Addr
	otherLinks []endpoint.IP
}

// serves reports whether a flow leads to the right link for its client.
func (s server) serves(e *conntrack.Entry) bool {
	for _, link := range s.otherLinks {
		if link.Subnet.Contains(e.Original.From.Addr()) {
			return link.Address == e.Reply.From.Addr()
		}
	}
	return slices.Contains(s.publisher, e.Reply.From.Addr())
}

// redirectUDP deletes the flows to published ports that have begun without their rule. They would miss the
// endpoint for as long as they send.
func (s *Shared) redirectUDP(ctx context.Context, eps ...endpoint.Endpoint) error {
	servers := map[uint16][]server{}
	for _, ep := range eps {
		container := server{ep.Addresses(), s.otherLinks(ep)}
		for _, p := range published.Parse(ep.Ports) {
			if p.Protocol == "udp" {
				servers[p.HostPort] = append(servers[p.HostPort], container)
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
		servesIt := func(container server) bool { return container.serves(e) }
		if right == nil || e.Original.Protocol != unix.IPPROTO_UDP || slices.ContainsFunc(right, servesIt) {
			return false
		}
		return e.Original.To.Addr().IsLoopback() || slices.Contains(own, e.Original.To.Addr())
	})
}
