package trace

import (
	"context"
	"net/netip"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// mostPorts limits the ports of one endpoint and family that the probe tries. A range can have thousands.
const mostPorts = 256

// lostPort returns the first published port of an endpoint that a packet from the uplink does not reach.
func (t *Tracer) lostPort(ctx context.Context, ep endpoint.Endpoint) (*Loss, error) {
	for _, ip := range ep.IPs() {
		ports := t.Published(ep, ip.Family())
		for _, port := range ports[:min(len(ports), mostPorts)] {
			loss, err := t.tryPort(ctx, ep, port, t.peersIn(ip.Family()))
			if loss != nil { // a firewall may admit only some clients
				if client := realClient(port, loss.probe.arrivesBy); client.IsValid() {
					loss, err = t.tryPort(ctx, ep, port, []netip.AddrPort{client})
				}
			}
			if err != nil {
				return nil, err
			}
			if loss != nil {
				return t.explain(ctx, loss)
			}
		}
	}
	return nil, nil
}

// realClient returns a client behind a link that the port has answered lately, if conntrack has one.
func realClient(port firewall.Mapping, link int) netip.AddrPort {
	entries, _ := conntrack.Entries() // without them, the loss stands
	for _, e := range entries {
		server := netip.AddrPortFrom(e.Reply.From.Addr(), e.Reply.FromPort)
		if !e.Replied || server != port.To || e.Original.ToPort != port.Number {
			continue
		}
		client := netip.AddrPortFrom(e.Original.From.Addr(), e.Original.FromPort)
		routes, _ := netlink.RouteGet(client.Addr().AsSlice()) // each error means that there is none
		if len(routes) > 0 && routes[0].LinkIndex == link {
			return client
		}
	}
	return netip.AddrPort{}
}

// tryPort passes if one client reaches the port, or if the port is not meant for the link to these clients.
func (t *Tracer) tryPort(
	ctx context.Context, ep endpoint.Endpoint, port firewall.Mapping, clients []netip.AddrPort,
) (first *Loss, _ error) {
	protocol, _ := policy.ParseProtocol(port.Protocol) // one that the probe cannot send is skipped below
	for _, client := range clients {
		routes, _ := netlink.RouteGet(client.Addr().AsSlice()) // each error means that there is none
		if len(routes) == 0 {
			continue
		}
		host, _ := netip.AddrFromSlice(routes[0].Src)
		host = host.Unmap()
		isForUplink := host.IsValid() && !port.From.IsValid() && (!port.Host.IsValid() || port.Host == host)
		if !isForUplink || (protocol != policy.TCP && protocol != policy.UDP) {
			continue
		}
		pr := newProbe(ep, netip.AddrPortFrom(host, port.Number), protocol)
		pr.From = client.Addr()
		pr.arrivesBy = routes[0].LinkIndex
		loss, err := t.try(ctx, pr)
		if loss == nil {
			return nil, err
		}
		if first == nil {
			first = loss
		}
	}
	return first, nil
}
