package tunnel

import (
	"net/netip"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

const (
	// Device is the VXLAN device for packets to pods of other nodes.
	Device = "mknet-vxlan"
	// HeaderBytes is what VXLAN adds: IPv4, UDP, VXLAN and Ethernet.
	HeaderBytes = 20 + 8 + 8 + 14
	// DefaultPort is the UDP port that IANA has assigned to VXLAN.
	DefaultPort = 4789
	// VNI is the ID of the VXLAN. It differs from 4096, which Docker uses for its first network.
	VNI = 109

	// WireGuardDevice encrypts the packets of Device.
	WireGuardDevice = links.ClusterWireGuard
	// WireGuardHeaderBytes is what WireGuard adds: IPv4, UDP, its header and its tag.
	WireGuardHeaderBytes = 20 + 8 + 16 + 16
)

// Plan lists the objects that lead to the pods of other nodes, in the order in which Apply makes
// them. With direct routes it has only routes.
type Plan struct {
	guard      []nft.Table
	vxlan      *vxlanDevice
	hops       map[endpoint.MAC]hop
	neighbours map[endpoint.Family][]neighbour // has a key for each family that the tunnel carries
	routes     []route
}

// device has the settings that the VXLAN and the WireGuard device have in common.
type device struct {
	name      string
	mtuBytes  int
	sysctls   []sysctl
	addresses []netip.Addr
}

type vxlanDevice struct {
	device
	mac    endpoint.MAC
	port   int
	source netip.Addr // invalid: the kernel chooses
}

type sysctl struct{ family, name, value string }

func (s sysctl) path(link string) string { return "net/" + s.family + "/conf/" + link + "/" + s.name }

// hop is a forwarding entry of the VXLAN device.
type hop struct {
	to   netip.Addr
	link int // if it is not 0, packets leave by this link or not at all
}

type neighbour struct {
	addr netip.Addr
	mac  endpoint.MAC
}

type route struct {
	to  netip.Prefix
	via netip.Addr
}

// PlanFor makes the plan for a topology. It does not read the kernel's state. The tunnel is IPv4,
// and carries both families.
func PlanFor(t Topology) Plan {
	if t.Port == 0 {
		return Plan{routes: planDirectRoutes(t.Others)}
	}
	p := Plan{
		guard:      planGuard(t),
		vxlan:      planVXLAN(t),
		hops:       make(map[endpoint.MAC]hop, len(t.Others)),
		neighbours: map[endpoint.Family][]neighbour{},
	}
	for _, own := range t.Self.Ranges() {
		p.neighbours[endpoint.FamilyOf(own.Addr())] = nil
	}
	for _, n := range t.Others {
		if h, encrypted := t.Encryption.hops[n.Addr]; encrypted {
			p.hops[n.MAC()] = h
		} else if !t.Encryption.Required {
			p.hops[n.MAC()] = hop{to: n.Addr}
		}
		for _, r := range n.Ranges() {
			family := endpoint.FamilyOf(r.Addr())
			if entries, carried := p.neighbours[family]; carried {
				p.neighbours[family] = append(entries, neighbour{n.gateway(r), n.MAC()})
				p.routes = append(p.routes, route{r, n.gateway(r)})
			}
		}
	}
	return p
}

func planDirectRoutes(others []Node) (routes []route) {
	for _, n := range others {
		for _, a := range []Addresses{n.Addresses, n.IPv6} {
			if a.Addr.IsValid() && a.Range.IsValid() {
				routes = append(routes, route{a.Range, a.Addr})
			}
		}
	}
	return routes
}

func planVXLAN(t Topology) *vxlanDevice {
	d := &vxlanDevice{mac: t.Self.MAC(), port: t.Port, source: t.Underlay.Local}
	d.device = device{
		name:      Device,
		mtuBytes:  t.Underlay.MTUBytes - t.Encryption.HeaderBytes - HeaderBytes,
		sysctls:   []sysctl{{"ipv4", "forwarding", "1"}},
		addresses: firstAddresses(t.Self.Ranges()),
	}
	if t.Encryption.Required {
		// If a node refuses a decrypted packet, its ICMP error quotes that packet. To our node's
		// address the error would travel in clear.
		d.source = t.Self.TunnelAddr()
	}
	if !t.Self.IPv6.Range.IsValid() { // the guard does not cover IPv6 then
		d.sysctls = append(d.sysctls, sysctl{"ipv6", "disable_ipv6", "1"})
		return d
	}
	d.sysctls = append(d.sysctls,
		sysctl{"ipv6", "accept_ra", "0"},
		sysctl{"ipv6", "addr_gen_mode", "1"},
		// IPv6's "forwarding" would delete the host's advertised routes. Kernels without
		// force_forwarding forward on all links, which the engine turns on.
		sysctl{"ipv6", "force_forwarding", "1"},
		sysctl{"ipv6", "disable_ipv6", "0"},
	)
	return d
}

func planWireGuard(t Topology) device {
	return device{
		name:     WireGuardDevice,
		mtuBytes: t.Underlay.MTUBytes - WireGuardHeaderBytes,
		// No route leads here, so a strict reverse path filter would drop all. Even the loose one needs an address.
		sysctls:   []sysctl{{"ipv4", "rp_filter", "2"}, {"ipv6", "disable_ipv6", "1"}},
		addresses: []netip.Addr{t.Self.TunnelAddr()},
	}
}

func firstAddresses(ranges []netip.Prefix) (first []netip.Addr) {
	for _, r := range ranges {
		first = append(first, r.Addr())
	}
	return first
}
