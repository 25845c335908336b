package links

import "mknet/spec/endpoint"

// Kinds of objects for guests with a NIC.
const (
	KindTAP      = "tap"
	KindBorrowed = "device"  // a NIC of the host
	KindAltName  = "altname" // marks a borrowed device; Step.Value has the name
	KindNoXDP    = "xdp"     // a borrowed device has no XDP program
	KindFilter   = "filter"  // an eBPF program on a device; Step.Value names it
)

// Programs of filters.
const (
	fromClone = "from_clone" // see datapath/bpf/clone.c
	toClone   = "to_clone"
	relay     = "relay" // sends all frames out of the device Step.Peer
	closed    = "closed"
)

// tap adds the TAP of a micro-VM. The namespace routes for it as for a TUN, so the host
// treats the guest like any other child, and the kernel answers ARP and oversized packets.
func (p *Plan) tap(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	p.dev(
		Step{Kind: KindTAP, Where: inNS, Link: link, MTUBytes: ep.MTUBytes},
		Step{Kind: KindMAC, Where: inNS, Link: link, MAC: ep.Guest.GatewayMAC},
	)
	p.settings(inNS, link, ep.MTUBytes)
	if ep.Guest.IsClone() {
		p.dev(Step{Kind: KindFilter, Where: inNS, Link: link, Value: fromClone}, Step{Kind: KindFilter, Where: inNS, Link: link, Value: toClone})
	}
	p.guest(ep)
	p.live(Step{Kind: KindNeigh, Where: inNS, Link: link, Via: ep.Address, MAC: ep.Guest.MAC})
}

// borrowed joins a NIC of the host to the namespace, by a second veth. The NIC itself stays
// on the host: from a deleted namespace it would return without any filter. If the veth
// goes, the NIC's filter drops everything.
func (p *Plan) borrowed(ep endpoint.Endpoint) {
	// The veth has the NIC's MTU, because it would drop larger frames without ICMP.
	link, nic, mtu := ep.ChildLink(), ep.Device.Name, ep.Device.MTUBytes
	p.dev(
		Step{Kind: KindBorrowed, Where: inHost, Link: nic},
		Step{Kind: KindAltName, Where: inHost, Link: nic, Value: lentName(ep.Generation)},
		Step{Kind: KindNoXDP, Where: inHost, Link: nic},
		Step{Kind: KindVeth, Where: inHost, Link: link, Peer: link, MTUBytes: mtu},
		Step{Kind: KindPeer, Where: inNS, Link: link},
		Step{Kind: KindMAC, Where: inNS, Link: link, MAC: ep.Guest.GatewayMAC},
		Step{Kind: KindFilter, Where: inHost, Link: nic, Value: relay, Peer: link},
		Step{Kind: KindFilter, Where: inHost, Link: link, Value: relay, Peer: nic},
	)
	p.settings(inHost, nic, mtu)
	p.settings(inHost, link, mtu)
	p.settings(inNS, link, mtu)
	p.guest(ep)
	p.live(Step{Kind: KindUp, Where: inHost, Link: link}, Step{Kind: KindUp, Where: inHost, Link: nic})
}

// guest is child for a device with ARP. The kernel remembers each sender that it answers, in a
// table of 1024 entries that all namespaces share. So it must answer only the guest's subnet.
func (p *Plan) guest(ep endpoint.Endpoint) {
	p.dev(sysctl(inNS, ep.ChildLink(), "ipv4", "arp_ignore", "2"))
	p.child(ep)
}

// hook returns where a filter runs, in the words of tc.
func (s Step) hook() string {
	if s.Value == toClone {
		return "egress"
	}
	return "ingress"
}
