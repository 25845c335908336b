package links

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/quote"
	"mknet/spec/endpoint"
)

const (
	// Protocol marks our routes and rules (`proto 109`). The number is free in
	// /etc/iproute2/rt_protos; ip-route(8): values from 5 up are free for use.
	Protocol = 109
	// ClusterProtocol marks routes to pods of other nodes, see package tunnel.
	ClusterProtocol = 110
	// RouteTableBase is the route table of a namespace's first attachment, and the
	// priority of its rule: after "local" (0), before "main" (32766).
	RouteTableBase = 7300
	// PoolPriority is the priority of the rules for our pools. VPNs use higher numbers.
	PoolPriority = 100
	// FallbackMetric: the kernel uses the unreachable route only if the default route
	// is missing.
	FallbackMetric = 65535
	// QdiscMajor is the major number of our qdiscs, "mk" in ASCII.
	QdiscMajor = 0x6d6b
)

// Kinds of objects, as in endpoint.Fault.Kind.
const (
	KindVeth    = "veth"    // the host veth; creates the pair
	KindPeer    = "peer"    // the veth's other end in the namespace; for a pod, this is the pod's interface
	KindTun     = "tun"     // the TUN in the namespace
	KindMTU     = "mtu"     // of a device
	KindSysctl  = "sysctl"  // a value below /proc/sys
	KindAddress = "address" // an address of a device
	KindLocal   = "local"   // the kernel's own route to an IPv6 address; Step.Via is the address
	KindRule    = "rule"    // `iif <TUN> lookup T`, or `from <pod> lookup T`
	KindRoute   = "route"
	KindQdisc   = "qdisc" // a token bucket that limits the bandwidth
	KindUp      = "link"  // brings a device up
	KindGroup   = "group" // the device group of the host veth, for the firewall rules

	// Only for ordinary pods.
	KindMAC   = "mac"       // the MAC address
	KindNeigh = "neighbour" // a permanent neighbour entry
)

// Step describes an object of a plan. Each kind uses some of the fields.
type Step struct {
	Kind  string
	Where string // endpoint.InHost or endpoint.InNamespace
	Link  string // the device, or the device of the object; may be empty

	IPv6    bool // rule: its family
	Initial bool // ADD sets it; later it may have any value

	Peer      string       // veth: name of the other end
	PeerWaits bool         // veth: the other end stays on the host
	MTUBytes  int          // devices and mtu; route: its own MTU, 0: none
	Prefix    netip.Prefix // address: the address with its prefix length; route: destination
	Via, Src  netip.Addr   // route: gateway and source; rule: source; neighbour: Via is its address
	Table     uint32       // route and rule; 0: main
	Priority  uint32       // route: metric; rule: priority
	Blackhole bool         // route: unreachable, without a device
	Path      string       // sysctl: below /proc/sys
	Value     string
	Optional  bool   // sysctl: the file may be missing
	Shared    bool   // sysctl: of a device that is not ours, so accept every value except 0
	RateBits  uint64 // qdisc: bits per second
	BurstBits uint64 // qdisc: bits

	MAC           endpoint.MAC // mac, neighbour
	Group         uint32       // group
	OnLink        bool         // route: scope link
	InResult      bool         // route: the CNI result of a pod lists it
	MSSBytes      int          // route: advmss, 0: none
	NoPrefixRoute bool         // address: tell the kernel not to add a route for its prefix
}

// Plan lists all objects of an endpoint in the order in which they are made. The engine
// writes the firewall rules between Devices and Live.
type Plan struct {
	Devices []Step
	Live    []Step
}

const inHost, inNS = endpoint.InHost, endpoint.InNamespace

// PlanFor makes the plan from a record. It does not read the kernel's state.
func PlanFor(ep endpoint.Endpoint) Plan {
	ips, peer := ep.IPs(), peerName(ep)
	p := Plan{make([]Step, 0, 24*len(ips)), make([]Step, 0, 12*len(ips))} // steps are large
	p.dev(
		Step{Kind: KindVeth, Where: inHost, Link: ep.HostLink, Peer: peer, MTUBytes: ep.MTUBytes},
		Step{Kind: KindPeer, Where: inNS, Link: peer},
		Step{Kind: KindGroup, Where: inHost, Link: ep.HostLink, Group: ep.LinkGroup()},
	)
	p.routed(ep, inHost, ep.HostLink, ep.MTUBytes)
	p.routed(ep, inNS, peer, ep.MTUBytes)
	// Per interface, not for the whole host: the kernel decides by the incoming
	// interface (net/ipv4/route.c, ip_route_input_slow).
	p.dev(sysctl(inHost, ep.HostLink, "ipv4", "forwarding", "1"))
	if ep.DualStack() {
		force := sysctl(inHost, ep.HostLink, "ipv6", "force_forwarding", "1")
		force.Optional = true // before Linux 6.17 only the whole host can forward
		p.dev(force)
	}
	if ep.Egress != "" {
		egress := sysctl(inHost, ep.Egress, "ipv4", "forwarding", forwardsForUs)
		egress.Shared = true
		p.dev(egress)
	}
	if b := ep.Bandwidth; b != nil {
		if b.IngressRate != 0 {
			p.dev(Step{Kind: KindQdisc, Where: inHost, Link: ep.HostLink, MTUBytes: ep.MTUBytes, RateBits: b.IngressRate, BurstBits: b.IngressBurst})
		}
		if b.EgressRate != 0 {
			p.dev(Step{Kind: KindQdisc, Where: inNS, Link: peer, MTUBytes: ep.MTUBytes, RateBits: b.EgressRate, BurstBits: b.EgressBurst})
		}
	}
	p.live(
		Step{Kind: KindUp, Where: inHost, Link: ep.HostLink},
		Step{Kind: KindUp, Where: inNS, Link: peer},
	)
	for _, ip := range ips {
		hostAddr, peerAddr := vethEnds(ep, ip)
		p.live(
			// Permanent entries do not count against the kernel's limit of 1024 neighbours,
			// which all namespaces share (net/core/neighbour.c, gc_thresh3).
			Step{Kind: KindNeigh, Where: inNS, Link: peer, Via: hostAddr, MAC: ep.Generation.HostMAC()},
			Step{Kind: KindNeigh, Where: inHost, Link: ep.HostLink, Via: peerAddr, MAC: ep.PodMAC()},
		)
	}
	switch ep.Mode.Wiring() {
	case endpoint.ByVeth:
		p.pod(ep)
	case endpoint.ByTAP:
		p.tap(ep)
	case endpoint.ByDevice:
		p.borrowed(ep)
	default:
		p.tun(ep)
	}
	return p
}

// transitPeer6 is on the peer of every child's veth. The host's end has endpoint.ChildGateway6.
var transitPeer6 = endpoint.ChildGateway6.Next()

// vethEnds returns the addresses by which the two ends of the veth route to each other.
func vethEnds(ep endpoint.Endpoint, ip endpoint.IP) (host, peer netip.Addr) {
	switch {
	case ep.Mode.IsPod():
		return ip.Gateway, ip.Address
	case ip.Family() == endpoint.IPv6:
		return endpoint.ChildGateway6, transitPeer6
	}
	return ep.TransitHost, ep.TransitPeer
}

func (p *Plan) dev(steps ...Step)  { p.Devices = append(p.Devices, steps...) }
func (p *Plan) live(steps ...Step) { p.Live = append(p.Live, steps...) }

// settings are those of a device without addresses.
func (p *Plan) settings(where, link string, mtuBytes int) {
	p.dev(Step{Kind: KindMTU, Where: where, Link: link, MTUBytes: mtuBytes}, noIPv6(where, link))
}

// routed is settings for a device that gets addresses.
func (p *Plan) routed(ep endpoint.Endpoint, where, link string, mtuBytes int) {
	p.dev(Step{Kind: KindMTU, Where: where, Link: link, MTUBytes: mtuBytes})
	p.ipv6(ep, where, link)
}

// ipv6 turns IPv6 on or off. If it is on, only the plan gives the device addresses and routes.
func (p *Plan) ipv6(ep endpoint.Endpoint, where, link string) {
	if !ep.DualStack() {
		p.dev(noIPv6(where, link))
		return
	}
	generate := sysctl(where, link, "ipv6", "addr_gen_mode", "1") // none: the kernel's own address would need DAD
	if where == inNS && ep.Mode.IsPod() {
		// The pod's owner may take the link down and up. The kernel then makes the link-local address
		// again; the first time it finds ours.
		keep, loopback := sysctl(where, link, "ipv6", "keep_addr_on_down", "1"), sysctl(where, link, "ipv6", "disable_ipv6", "0")
		generate.Value, keep.Initial = "0", true
		loopback.Path, loopback.Initial = loopbackDisabled, true
		p.dev(keep, loopback)
	}
	p.dev(
		generate,
		sysctl(where, link, "ipv6", "accept_ra", "0"),
		sysctl(where, link, "ipv6", "disable_ipv6", "0"),
	)
}

// allForwarding makes a child's namespace forward IPv6. A device's own value only shows it.
const allForwarding = "net/ipv6/conf/all/forwarding"

// loopbackDisabled is 1 if the runtime has turned IPv6 off in a new namespace, as Docker does.
const loopbackDisabled = "net/ipv6/conf/lo/disable_ipv6"

// noIPv6 turns IPv6 off. The file is missing if the
// kernel has no IPv6, or if the MTU is below 1280 (RFC 8200, section 5).
func noIPv6(where, link string) Step {
	s := sysctl(where, link, "ipv6", "disable_ipv6", "1")
	s.Optional = true
	return s
}

// tun adds the TUN of a child kernel with a shim.
func (p *Plan) tun(ep endpoint.Endpoint) {
	p.dev(Step{Kind: KindTun, Where: inNS, Link: ep.IfName, MTUBytes: ep.MTUBytes})
	p.routed(ep, inNS, ep.IfName, ep.MTUBytes)
	p.child(ep)
}

// child adds the routes between the child's device, for example its TUN, and the veth.
func (p *Plan) child(ep endpoint.Endpoint) {
	link := ep.ChildLink()
	p.dev(
		sysctl(inNS, ep.PeerLink, "ipv4", "forwarding", "1"),
		sysctl(inNS, link, "ipv4", "forwarding", "1"),
		// 2 is "loose". With several attachments, packets may arrive on an interface
		// without a default route, and "strict" would drop them. The kernel uses the
		// larger value of conf.all and conf.<device>
		// (Documentation/networking/ip-sysctl.rst).
		sysctl(inNS, ep.PeerLink, "ipv4", "rp_filter", "2"),
		Step{Kind: KindAddress, Where: inHost, Link: ep.HostLink, Prefix: netip.PrefixFrom(ep.TransitHost, endpoint.SlotBits)},
		Step{Kind: KindAddress, Where: inNS, Link: ep.PeerLink, Prefix: netip.PrefixFrom(ep.TransitPeer, endpoint.SlotBits)},
		Step{Kind: KindAddress, Where: inNS, Link: link, Prefix: netip.PrefixFrom(ep.Gateway, endpoint.SlotBits)},
	)
	if ep.DualStack() {
		p.dev(
			Step{Kind: KindSysctl, Where: inNS, Link: ep.PeerLink, Path: allForwarding, Value: "1"},
			// The source of the host's own packets and errors.
			Step{Kind: KindAddress, Where: inHost, Link: ep.HostLink, Prefix: Single(ep.HostAddress6()), NoPrefixRoute: true},
			Step{Kind: KindAddress, Where: inHost, Link: ep.HostLink, Prefix: linkLocal(endpoint.ChildGateway6), NoPrefixRoute: true},
			Step{Kind: KindAddress, Where: inNS, Link: ep.PeerLink, Prefix: linkLocal(transitPeer6)},
			Step{Kind: KindAddress, Where: inNS, Link: link, Prefix: linkLocal(ep.IPv6.Gateway)},
		)
	}
	for _, ip := range ep.IPs() {
		// Make the rule before the TUN is up: packets from the TUN must never use the
		// main table.
		p.dev(
			Step{Kind: KindRoute, Where: inNS, Prefix: ip.Family().Anywhere(), Table: ep.RouteTable, Priority: FallbackMetric, Blackhole: true},
			Step{Kind: KindRule, Where: inNS, Link: link, Table: ep.RouteTable, Priority: ep.RouteTable, IPv6: ip.Address.Is6()},
		)
	}
	p.firstHop(ep)
	p.live(Step{Kind: KindUp, Where: inNS, Link: link})
	for _, ip := range ep.IPs() {
		p.childRoutes(ep, ip)
	}
}

func (p *Plan) childRoutes(ep endpoint.Endpoint, ip endpoint.IP) {
	host, peer := vethEnds(ep, ip)
	// In IPv4 the kernel makes this route with the address, but a later CNI plugin may remove it:
	// sbr moves a link's routes to another table.
	route := Step{Kind: KindRoute, Where: inNS, Link: ep.ChildLink(), Prefix: ip.Subnet, Src: ip.Gateway}
	if ip.Family() == endpoint.IPv6 {
		route.Prefix, route.Src = Single(ip.Address), netip.Addr{}
	}
	if ep.Mode.Wiring() == endpoint.ByTAP { // so the TAP's own MTU does not matter
		route.MTUBytes, route.OnLink = ep.MTUBytes, true
	}
	p.live(route, Step{Kind: KindRoute, Where: inNS, Link: ep.PeerLink, Prefix: ip.Family().Anywhere(), Table: ep.RouteTable, Via: host})
	if ip.MainDefault {
		p.live(Step{Kind: KindRoute, Where: inNS, Link: ep.PeerLink, Prefix: ip.Family().Anywhere(), Via: host})
	}
	// Only to the child's address, because the firewall checks a packet's source with
	// this route (rpfilter).
	p.live(Step{Kind: KindRoute, Where: inHost, Link: ep.HostLink, Prefix: Single(ip.Address), Via: peer, Src: hostSource(ep, ip)})
}

// hostSource returns the source of the host's packets to an address of the endpoint. Without one,
// IPv6 would compare the addresses of all links for each connection.
func hostSource(ep endpoint.Endpoint, ip endpoint.IP) netip.Addr {
	switch {
	case ip.Family() == endpoint.IPv6 && !ep.HostAddress6().IsLinkLocalUnicast():
		return ep.HostAddress6()
	case ip.Family() == endpoint.IPv4 && ep.TakesDefaultRoute(): // else a pod can only reply to its gateway
		return ep.EgressAddr
	}
	return netip.Addr{}
}

// pod adds addresses and routes of an ordinary pod. Its gateway is the host veth.
func (p *Plan) pod(ep endpoint.Endpoint) {
	p.dev(
		Step{Kind: KindMAC, Where: inNS, Link: ep.IfName, MAC: ep.PodMAC()},
		sysctl(inHost, ep.HostLink, "ipv4", "rp_filter", "2"), // loose, as in child
	)
	for _, ip := range ep.IPs() {
		p.dev(
			// All host veths have the gateway's address. So the host can answer ARP
			// requests without eBPF, and its ICMP errors come from the gateway.
			Step{Kind: KindAddress, Where: inHost, Link: ep.HostLink, Prefix: Single(ip.Gateway), NoPrefixRoute: ip.Gateway.Is6()},
			// Without a route for the prefix: all packets must go through the gateway.
			Step{Kind: KindAddress, Where: inNS, Link: ep.IfName, Prefix: netip.PrefixFrom(ip.Address, ip.Subnet.Bits()), NoPrefixRoute: true},
		)
		p.podRoutes(ep, ip)
		p.live(Step{Kind: KindRoute, Where: inHost, Link: ep.HostLink, Prefix: Single(ip.Address), OnLink: true, Src: hostSource(ep, ip)})
	}
	if ep.DualStack() {
		// A new MAC address ends the permanent neighbour, and the kernel probes only from a link-local address.
		// With a route for its prefix, a scan in the pod would fill the table of neighbours.
		p.dev(Step{Kind: KindAddress, Where: inNS, Link: ep.IfName, Prefix: linkLocal(eui64(ep.PodMAC())), NoPrefixRoute: true, Initial: true})
		p.live(Step{Kind: KindLocal, Where: inNS, Link: ep.IfName, Via: ep.IPv6.Address, Initial: true})
	}
}

// podRoutes adds the routes inside a pod. They have no MTU of their own, so that they follow
// the interface if the pod's owner lowers its MTU.
func (p *Plan) podRoutes(ep endpoint.Endpoint, ip endpoint.IP) {
	viaGateway := func(s Step) {
		s.Kind, s.Where, s.Link, s.Via = KindRoute, inNS, ep.IfName, ip.Gateway
		p.live(s)
	}
	p.live(Step{Kind: KindRoute, Where: inNS, Link: ep.IfName, Prefix: Single(ip.Gateway), OnLink: true, InResult: true})
	routes := ip.PodRoutes()
	for _, r := range routes {
		viaGateway(Step{Prefix: r, InResult: true})
	}
	for _, r := range ip.TunedRoutes {
		viaGateway(Step{Prefix: r.Dst.Masked(), Priority: r.Priority, Table: r.Table, MTUBytes: int(r.MTUBytes), MSSBytes: int(r.MSSBytes), InResult: true})
	}
	// The other pods stay reachable if a VPN in this one takes the default route.
	if subnet := ip.Subnet.Masked(); !subnet.IsSingleIP() && !slices.Contains(routes, subnet) {
		viaGateway(Step{Prefix: subnet})
	}
	// Replies must leave by the interface that has their source address, because the host
	// drops them as forged on any other.
	if ep.RouteTable != 0 {
		viaGateway(Step{Prefix: ip.Family().Anywhere(), Table: ep.RouteTable})
		p.live(Step{Kind: KindRule, Where: inNS, Src: ip.Address, Table: ep.RouteTable, Priority: ep.RouteTable})
	}
}

func linkLocal(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, 64) }

// eui64 returns the link-local address that the kernel would make (RFC 4291, appendix A).
func eui64(m endpoint.MAC) netip.Addr {
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]})
}

// family returns the family of a step. One without addresses counts as IPv4.
func (s Step) family() endpoint.Family {
	if s.IPv6 || s.Prefix.Addr().Is6() || s.Via.Is6() || s.Src.Is6() || strings.HasPrefix(s.Path, "net/ipv6/") {
		return endpoint.IPv6
	}
	return endpoint.IPv4
}

var anywhere = netip.PrefixFrom(netip.IPv4Unspecified(), 0)

// Single returns the prefix that has only this address.
func Single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// peerName returns the name of the veth's other end.
func peerName(ep endpoint.Endpoint) string {
	if ep.Mode.IsPod() {
		return ep.IfName
	}
	return ep.PeerLink
}

func sysctl(where, link, family, key, value string) Step {
	return Step{Kind: KindSysctl, Where: where, Link: link, Path: "net/" + family + "/conf/" + link + "/" + key, Value: value}
}

// Name returns the object's name as `ip` and `sysctl` show it. Sysctls have slashes,
// because device names may have dots.
func (s Step) Name() string {
	switch s.Kind {
	case KindSysctl:
		return s.Path
	case KindNeigh, KindARP, KindLocal:
		return s.Via.String() + " dev " + s.Link
	case KindAddress:
		return s.Prefix.String() + " dev " + s.Link
	case KindRule:
		if s.Src.IsValid() {
			return fmt.Sprintf("from %s lookup %d", s.Src, s.Table)
		}
		if s.IPv6 {
			return fmt.Sprintf("from ::/0 iif %s lookup %d", s.Link, s.Table)
		}
		return fmt.Sprintf("iif %s lookup %d", s.Link, s.Table)
	case KindRoute:
		return s.route()
	case KindFilter:
		return s.Link + " " + s.hook()
	}
	return s.Link
}

// route returns the arguments for `ip route`, without source and protocol.
func (s Step) route() string {
	var b strings.Builder
	if s.Blackhole {
		b.WriteString("unreachable ")
	}
	if s.Prefix == anywhere {
		b.WriteString("default")
	} else {
		b.WriteString(s.Prefix.String())
	}
	if s.Via.IsValid() {
		b.WriteString(" via " + s.Via.String())
	}
	if s.Link != "" {
		b.WriteString(" dev " + s.Link)
	}
	if s.Table != 0 {
		fmt.Fprintf(&b, " table %d", s.Table)
	}
	return b.String()
}

// IsDevice returns true for devices. Do not make them again while a shim uses the TUN.
func (s Step) IsDevice() bool {
	return s.Kind == KindVeth || s.Kind == KindPeer || s.Kind == KindTun || s.Kind == KindTAP || s.Kind == KindBorrowed
}

// Look returns a command that shows the object. Run it in the right namespace.
func (s Step) Look() string {
	if rest, ok := strings.CutPrefix(s.look(), "ip "); ok && s.family() == endpoint.IPv6 {
		return "ip -6 " + rest
	}
	return s.look()
}

func (s Step) look() string {
	switch s.Kind {
	case KindSysctl:
		return "sysctl " + quote.Word(s.Path)
	case KindNeigh, KindARP:
		return "ip neigh show dev " + quote.Word(s.Link)
	case KindAddress:
		return "ip addr show dev " + quote.Word(s.Link)
	case KindRule:
		return "ip rule show"
	case KindRoute:
		switch {
		case s.Table != 0:
			return fmt.Sprintf("ip route show table %d", s.Table)
		case s.Where == endpoint.InNamespace:
			return "ip route show"
		}
		return "ip route show " + s.Prefix.String()
	case KindFilter:
		return "tc filter show dev " + quote.Word(s.Link) + " " + s.hook()
	case KindQdisc:
		return "tc qdisc show dev " + quote.Word(s.Link)
	}
	return "ip -d link show " + quote.Word(s.Link)
}
