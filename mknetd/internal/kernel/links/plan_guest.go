package links

import (
	"fmt"

	"mknet/spec/endpoint"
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

// addTAP adds the TAP of a micro-VM. The namespace routes for it as for a TUN, so the host
// treats the guest like any other child, and the kernel answers ARP and oversized packets.
//
// After ADD the TAP is shared with the VMM. mknetd keeps only what the guest needs to be online,
// and the VMM may change MAC address, MTU, flags, offloads and queues.
func (p *Plan) addTAP(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	p.beforeFirewall(
		Step{Kind: tapKind, Where: inNS, Link: link, MTUBytes: ep.MTUBytes},
		Step{
			Kind:    macKind,
			Where:   inNS,
			Link:    link,
			MAC:     ep.Guest.GatewayMAC,
			Initial: true,
		},
	)
	p.addIPv6(ep, inNS, link)
	p.beforeFirewall(sysctlStep(inNS, link, "ipv4", "arp_notify", "1")) // tells the guest the TAP's new MAC address
	p.addGuest(ep)
}

// addBorrowed joins a NIC of the host to the namespace, by a second veth. The NIC itself stays
// on the host: from a deleted namespace it would return without any filter. If the veth
// goes, the NIC's filter drops everything.
func (p *Plan) addBorrowed(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	nic := ep.Device.Name
	mtu := ep.Device.MTUBytes // also for the veth, because it would drop larger frames without ICMP
	p.beforeFirewall(
		Step{Kind: borrowedKind, Where: inHost, Link: nic, Value: lentName(ep.Generation)},
		Step{Kind: noXDPKind, Where: inHost, Link: nic},
		Step{
			Kind:     vethKind,
			Where:    inHost,
			Link:     link,
			Peer:     link,
			MTUBytes: mtu,
		},
		Step{Kind: peerKind, Where: inNS, Link: link},
		Step{Kind: macKind, Where: inNS, Link: link, MAC: ep.Guest.GatewayMAC},
		filterStep(inHost, nic, relay, link),
		filterStep(inHost, link, relay, nic),
	)
	p.addUnrouted(inHost, nic, mtu)
	p.addUnrouted(inHost, link, mtu)
	p.addRouted(ep, inNS, link, mtu)
	p.addGuest(ep)
	p.afterFirewall(upStep(inHost, link), upStep(inHost, nic))
}

// hasGuestFilters reports whether the child's link has programs of datapath/bpf/clone.c.
func hasGuestFilters(ep endpoint.Endpoint) bool {
	return ep.Guest.IsClone() || ep.Mode.HasNIC() && ep.DualStack()
}

// addGuest is addChild for a device with ARP. The kernel remembers each sender that it answers, in a
// table of 1024 entries that all namespaces share. So it must answer only the guest's subnet. In
// IPv6 a filter replies in its place.
func (p *Plan) addGuest(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	if hasGuestFilters(ep) {
		from := fromGuest
		to := toGuest
		if ep.Guest.IsClone() {
			from = fromClone
			to = toClone
		}
		p.beforeFirewall(filterStep(inNS, link, from, ""), filterStep(inNS, link, to, ""))
	}
	p.beforeFirewall(
		sysctlStep(inNS, link, "ipv4", "arp_ignore", "2"),
		sysctlStep(inNS, link, "ipv4", "arp_evict_nocarrier", "0"), // the entry outlives a VMM
	)
	if ep.DualStack() {
		p.beforeFirewall(sysctlStep(inNS, link, "ipv6", "ndisc_evict_nocarrier", "0"))
	}
	for _, addr := range ep.Addresses() {
		timer := func(key, value string) Step {
			path := fmt.Sprintf("net/ipv%d/neigh/%s/%s", endpoint.FamilyOf(addr), link, key)
			return Step{
				Kind:    sysctlKind,
				Where:   inNS,
				Link:    link,
				Path:    path,
				Value:   value,
				Initial: true,
			}
		}
		// A guest that sends tells its MAC address by ARP. With these timers the kernel finds
		// that of a silent guest after 2 to 10 s, and not after 8 to 53 s.
		p.beforeFirewall(
			timer("base_reachable_time_ms", "5000"),
			timer("delay_first_probe_time", "1"),
			timer("ucast_solicit", "1"),
		)
	}
	p.addChild(ep)
	for _, addr := range ep.Addresses() {
		p.afterFirewall(Step{
			Kind:  arpKind,
			Where: inNS,
			Link:  link,
			Via:   addr,
			MAC:   ep.Guest.MAC,
		})
	}
}
