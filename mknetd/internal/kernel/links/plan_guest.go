package links

import (
	"fmt"

	"mknet/spec/endpoint"
)

// Kinds of objects for guests with a NIC.
const (
	KindTAP      = "tap"
	KindBorrowed = "device"  // a NIC of the host; Step.Value has its alternative name
	KindAltName  = "altname" // that name, in Owned
	KindNoXDP    = "xdp"     // a borrowed device has no XDP program
	KindARP      = "arp"     // the guest's neighbour entry, in which the kernel learns its MAC address
	KindFilter   = "filter"  // an eBPF program on a device; Step.Value names it
)

// Programs of filters.
const (
	fromClone = "from_clone" // see datapath/bpf/clone.c
	toClone   = "to_clone"
	fromGuest = "from_guest" // the IPv6 part of these two, for other guests
	toGuest   = "to_guest"
	relay     = "relay" // sends all frames out of the device Step.Peer
	closed    = "closed"
	fromChild = "from_hop" // see datapath/bpf/first_hop.h; Step.Peer leads to the host
	toChild   = "to_hop"
)

// tap adds the TAP of a micro-VM. The namespace routes for it as for a TUN, so the host
// treats the guest like any other child, and the kernel answers ARP and oversized packets.
//
// After ADD the TAP is shared with the VMM. mknetd keeps only what the guest needs to be online,
// and the VMM may change MAC address, MTU, flags, offloads and queues.
func (p *Plan) tap(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	p.dev(
		Step{Kind: KindTAP, Where: inNS, Link: link, MTUBytes: ep.MTUBytes},
		Step{Kind: KindMAC, Where: inNS, Link: link, MAC: ep.Guest.GatewayMAC, Initial: true},
	)
	p.ipv6(ep, inNS, link)
	p.dev(sysctl(inNS, link, "ipv4", "arp_notify", "1")) // tells the guest the TAP's new MAC address
	p.guest(ep)
}

// borrowed joins a NIC of the host to the namespace, by a second veth. The NIC itself stays
// on the host: from a deleted namespace it would return without any filter. If the veth
// goes, the NIC's filter drops everything.
func (p *Plan) borrowed(ep endpoint.Endpoint) {
	// The veth has the NIC's MTU, because it would drop larger frames without ICMP.
	link, nic, mtu := ep.ChildLink(), ep.Device.Name, ep.Device.MTUBytes
	p.dev(
		Step{Kind: KindBorrowed, Where: inHost, Link: nic, Value: lentName(ep.Generation)},
		Step{Kind: KindNoXDP, Where: inHost, Link: nic},
		Step{Kind: KindVeth, Where: inHost, Link: link, Peer: link, MTUBytes: mtu},
		Step{Kind: KindPeer, Where: inNS, Link: link},
		Step{Kind: KindMAC, Where: inNS, Link: link, MAC: ep.Guest.GatewayMAC},
		Step{Kind: KindFilter, Where: inHost, Link: nic, Value: relay, Peer: link},
		Step{Kind: KindFilter, Where: inHost, Link: link, Value: relay, Peer: nic},
	)
	p.settings(inHost, nic, mtu)
	p.settings(inHost, link, mtu)
	p.routed(ep, inNS, link, mtu)
	p.guest(ep)
	p.live(Step{Kind: KindUp, Where: inHost, Link: link}, Step{Kind: KindUp, Where: inHost, Link: nic})
}

// hasGuestFilters reports whether the child's link has programs of datapath/bpf/clone.c.
func hasGuestFilters(ep endpoint.Endpoint) bool {
	return ep.Guest.IsClone() || ep.Mode.HasNIC() && ep.DualStack()
}

// guest is child for a device with ARP. The kernel remembers each sender that it answers, in a
// table of 1024 entries that all namespaces share. So it must answer only the guest's subnet. In
// IPv6 a filter replies in its place.
func (p *Plan) guest(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	if hasGuestFilters(ep) {
		from, to := fromGuest, toGuest
		if ep.Guest.IsClone() {
			from, to = fromClone, toClone
		}
		p.dev(Step{Kind: KindFilter, Where: inNS, Link: link, Value: from}, Step{Kind: KindFilter, Where: inNS, Link: link, Value: to})
	}
	p.dev(
		sysctl(inNS, link, "ipv4", "arp_ignore", "2"),
		sysctl(inNS, link, "ipv4", "arp_evict_nocarrier", "0"), // the entry outlives a VMM
	)
	if ep.DualStack() {
		p.dev(sysctl(inNS, link, "ipv6", "ndisc_evict_nocarrier", "0"))
	}
	for _, addr := range ep.Addresses() {
		timer := func(key, value string) Step {
			path := fmt.Sprintf("net/ipv%d/neigh/%s/%s", endpoint.FamilyOf(addr), link, key)
			return Step{Kind: KindSysctl, Where: inNS, Link: link, Path: path, Value: value, Initial: true}
		}
		// A guest that sends tells its MAC address by ARP. With these timers the kernel finds
		// that of a silent guest after 2 to 10 s, and not after 8 to 53 s.
		p.dev(timer("base_reachable_time_ms", "5000"), timer("delay_first_probe_time", "1"), timer("ucast_solicit", "1"))
	}
	p.child(ep)
	for _, addr := range ep.Addresses() {
		p.live(Step{Kind: KindARP, Where: inNS, Link: link, Via: addr, MAC: ep.Guest.MAC})
	}
}

// firstHop brings the namespace itself under the child's policy. The host sees no packet
// between the two.
func (p *Plan) firstHop(ep endpoint.Endpoint) {
	p.dev(
		Step{Kind: KindFilter, Where: inNS, Link: ep.ChildLink(), Value: fromChild, Peer: ep.PeerLink},
		Step{Kind: KindFilter, Where: inNS, Link: ep.ChildLink(), Value: toChild, Peer: ep.PeerLink},
		// The host answers DNS queries, and rejects packets, in the gateway's name.
		sysctl(inNS, ep.PeerLink, "ipv4", "accept_local", "1"),
	)
}

func (s Step) isFirstHop() bool {
	return s.Kind == KindFilter && (s.Value == fromChild || s.Value == toChild)
}

// hook returns where a filter runs, in the words of tc.
func (s Step) hook() string {
	if s.Value == toClone || s.Value == toGuest || s.Value == toChild {
		return "egress"
	}
	return "ingress"
}

// priority orders the filters of a hook, so that policy sees a clone's translated addresses.
func (s Step) priority() uint16 {
	if s.Value == toClone || s.Value == toGuest || s.Value == fromChild {
		return 2
	}
	return 1
}
