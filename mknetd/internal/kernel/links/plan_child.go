package links

import (
	"net/netip"

	"mknet/spec/endpoint"
)

// addTUN adds the TUN of a child kernel with a shim.
func (p *Plan) addTUN(ep endpoint.Endpoint) {
	p.beforeFirewall(Step{Kind: tunKind, Where: inNS, Link: ep.IfName, MTUBytes: ep.MTUBytes})
	p.addRouted(ep, inNS, ep.IfName, ep.MTUBytes)
	p.addChild(ep)
}

// addChild adds the routes between the child's device, for example its TUN, and the veth.
func (p *Plan) addChild(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	p.beforeFirewall(
		sysctlStep(inNS, ep.PeerLink, "ipv4", "forwarding", "1"),
		sysctlStep(inNS, link, "ipv4", "forwarding", "1"),
		// 2 is "loose". With several attachments, packets may arrive on an interface
		// without a default route, and "strict" would drop them. The kernel uses the
		// larger value of conf.all and conf.<device>
		// (Documentation/networking/ip-sysctl.rst).
		sysctlStep(inNS, ep.PeerLink, "ipv4", "rp_filter", "2"),
		addressStep(inHost, ep.HostLink, netip.PrefixFrom(ep.TransitHost, endpoint.SlotBits)),
		addressStep(inNS, ep.PeerLink, netip.PrefixFrom(ep.TransitPeer, endpoint.SlotBits)),
		addressStep(inNS, link, netip.PrefixFrom(ep.Gateway, endpoint.SlotBits)),
	)
	if ep.DualStack() {
		p.addChildIPv6(ep)
	}
	for _, ip := range ep.IPs() {
		// Make the rule before the TUN is up: packets from the TUN must never use the
		// main table.
		p.beforeFirewall(tableSteps(ip.Family(), link, ep.RouteTable))
	}
	p.addFirstHop(ep)
	p.afterFirewall(upStep(inNS, link))
	for _, ip := range ep.IPs() {
		p.addChildRoutes(ep, ip)
	}
	// The kernel starts IPv6 addresses in the background. Since Linux 6.9 it keeps their order, so ADD waits only for
	// the last one.
	if ep.DualStack() {
		p.afterFirewall(localStep(ep.PeerLink, transitPeer6))
	}
}

// tableSteps returns the last route of a child's table, and the rule that leads the packets of its link there.
func tableSteps(f endpoint.Family, link string, table uint32) (fallback, rule Step) {
	fallback = Step{
		Kind:      routeKind,
		Where:     inNS,
		Prefix:    f.Anywhere(),
		Table:     table,
		Priority:  FallbackMetric,
		Blackhole: true,
	}
	rule = Step{
		Kind:     ruleKind,
		Where:    inNS,
		Link:     link,
		Table:    table,
		Priority: table,
		IPv6:     f == endpoint.IPv6,
	}
	return fallback, rule
}

func (p *Plan) addChildIPv6(ep endpoint.Endpoint) {
	p.beforeFirewall(
		Step{
			Kind:  sysctlKind,
			Where: inNS,
			Link:  ep.PeerLink,
			Path:  allForwarding,
			Value: "1",
		},
		// The source of the host's own packets and errors.
		unroutedAddressStep(inHost, ep.HostLink, Single(ep.HostAddress6())),
		unroutedAddressStep(inHost, ep.HostLink, linkLocal(endpoint.ChildGateway6)),
		addressStep(inNS, ep.ChildLink(), linkLocal(ep.IPv6.Gateway)),
		addressStep(inNS, ep.PeerLink, linkLocal(transitPeer6)), // the last one; see addChild
	)
}

func (p *Plan) addChildRoutes(ep endpoint.Endpoint, ip endpoint.IP) {
	host, peer := vethEnds(ep, ip)
	// In IPv4 the kernel makes this route with the address, but a later CNI plugin may remove it:
	// sbr moves a link's routes to another table.
	route := Step{
		Kind:   routeKind,
		Where:  inNS,
		Link:   ep.ChildLink(),
		Prefix: ip.Subnet,
		Src:    ip.Gateway,
	}
	if ip.Family() == endpoint.IPv6 {
		route.Prefix = Single(ip.Address)
		route.Src = netip.Addr{}
	}
	if ep.Mode.Wiring() == endpoint.ByTAP { // so the TAP's own MTU does not matter
		route.MTUBytes = ep.MTUBytes
		route.OnLink = true
	}
	p.afterFirewall(route)
	p.afterFirewall(Step{
		Kind:   routeKind,
		Where:  inNS,
		Link:   ep.PeerLink,
		Prefix: ip.Family().Anywhere(),
		Table:  ep.RouteTable,
		Via:    host,
	})
	if ip.MainDefault {
		p.afterFirewall(Step{
			Kind:   routeKind,
			Where:  inNS,
			Link:   ep.PeerLink,
			Prefix: ip.Family().Anywhere(),
			Via:    host,
		})
	}
	// Only to the child's address, because the firewall checks a packet's source with
	// this route (rpfilter).
	p.afterFirewall(Step{
		Kind:   routeKind,
		Where:  inHost,
		Link:   ep.HostLink,
		Prefix: Single(ip.Address),
		Via:    peer,
		Src:    hostSource(ep, ip),
	})
}

// addFirstHop brings the namespace itself under the child's policy. The host sees no packet
// between the two.
func (p *Plan) addFirstHop(ep endpoint.Endpoint) {
	p.beforeFirewall(
		filterStep(inNS, ep.ChildLink(), fromChild, ep.PeerLink),
		filterStep(inNS, ep.ChildLink(), toChild, ep.PeerLink),
		// The host answers DNS queries, and rejects packets, in the gateway's name.
		sysctlStep(inNS, ep.PeerLink, "ipv4", "accept_local", "1"),
	)
}
