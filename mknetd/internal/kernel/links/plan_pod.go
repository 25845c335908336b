package links

import (
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
)

// addPod adds addresses and routes of an ordinary pod. Its gateway is the host veth.
func (p *Plan) addPod(ep endpoint.Endpoint) {
	p.beforeFirewall(
		Step{Kind: macKind, Where: inNS, Link: ep.IfName, MAC: ep.PodMAC()},
		sysctlStep(inHost, ep.HostLink, "ipv4", "rp_filter", "2"), // loose, as in addChild
	)
	for _, ip := range ep.IPs() {
		p.beforeFirewall(
			// All host veths have the gateway's address. So the host can answer ARP
			// requests without eBPF, and its ICMP errors come from the gateway.
			Step{
				Kind:          addressKind,
				Where:         inHost,
				Link:          ep.HostLink,
				Prefix:        Single(ip.Gateway),
				NoPrefixRoute: ip.Gateway.Is6(),
			},
			// Without a route for the prefix: all packets must go through the gateway.
			unroutedAddressStep(inNS, ep.IfName, netip.PrefixFrom(ip.Address, ip.Subnet.Bits())),
		)
		p.addPodRoutes(ep, ip)
		p.afterFirewall(Step{
			Kind:   routeKind,
			Where:  inHost,
			Link:   ep.HostLink,
			Prefix: Single(ip.Address),
			OnLink: true,
			Src:    hostSource(ep, ip),
		})
	}
	if ep.DualStack() {
		// A new MAC address ends the permanent neighbour, and the kernel probes only from a link-local address.
		// With a route for its prefix, a scan in the pod would fill the table of neighbours.
		p.beforeFirewall(Step{
			Kind:          addressKind,
			Where:         inNS,
			Link:          ep.IfName,
			Prefix:        linkLocal(eui64(ep.PodMAC())),
			NoPrefixRoute: true,
			Initial:       true,
		})
		p.afterFirewall(localStep(ep.IfName, ep.IPv6.Address))
	}
}

// LocalnetStep is the sysctl with which clients at 127.0.0.1 reach an endpoint's published ports.
func LocalnetStep(ep endpoint.Endpoint) Step {
	return sysctlStep(inHost, ep.HostLink, "ipv4", "route_localnet", "1")
}

// addPodRoutes adds the routes inside a pod. They have no MTU of their own, so that they follow
// the interface if the pod's owner lowers its MTU.
func (p *Plan) addPodRoutes(ep endpoint.Endpoint, ip endpoint.IP) {
	viaGateway := func(s Step) {
		s.Kind = routeKind
		s.Where = inNS
		s.Link = ep.IfName
		s.Via = ip.Gateway
		p.afterFirewall(s)
	}
	p.afterFirewall(Step{
		Kind:     routeKind,
		Where:    inNS,
		Link:     ep.IfName,
		Prefix:   Single(ip.Gateway),
		OnLink:   true,
		InResult: true,
	})
	routes := ip.PodRoutes()
	for _, r := range routes {
		viaGateway(Step{Prefix: r, InResult: true})
	}
	for _, r := range ip.TunedRoutes {
		viaGateway(Step{
			Prefix:   r.Dst.Masked(),
			Priority: r.Priority,
			Table:    r.Table,
			MTUBytes: int(r.MTUBytes),
			MSSBytes: int(r.MSSBytes),
			InResult: true,
		})
	}
	// The other pods stay reachable if a VPN in this one takes the default route.
	if subnet := ip.Subnet.Masked(); !subnet.IsSingleIP() && !slices.Contains(routes, subnet) {
		viaGateway(Step{Prefix: subnet})
	}
	// Replies must leave by the interface that has their source address, because the host
	// drops them as forged on any other.
	if ep.RouteTable != 0 {
		viaGateway(Step{Prefix: ip.Family().Anywhere(), Table: ep.RouteTable})
		p.afterFirewall(Step{
			Kind:     ruleKind,
			Where:    inNS,
			Src:      ip.Address,
			Table:    ep.RouteTable,
			Priority: ep.RouteTable,
		})
	}
}

// eui64 returns the link-local address that the kernel would make (RFC 4291, appendix A).
func eui64(m endpoint.MAC) netip.Addr {
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]})
}
