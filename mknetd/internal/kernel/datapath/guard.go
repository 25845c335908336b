package datapath

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nat64"
	"mknet/mknetd/internal/traits"
	"mknet/spec/endpoint"
)

// Guard configures the protection that a flush of the firewall cannot lift. bpf/guard.h has
// its half on the links, table/guard.go its half in nf_tables.
type Guard struct {
	TrustsPods  bool // ordinary pods need no share of the table of neighbours
	Metadata    []netip.Addr
	NAT64       nat64.Prefixes
	TransitPool netip.Prefix
	RoutedFrom  []netip.Prefix // sources that reach masqueraded pods without DNAT
}

func (g *Guard) flags(ep endpoint.Endpoint) uint16 {
	if g == nil {
		return 0
	}
	flags := flagGuarded
	if ep.HostAccess == endpoint.Deny {
		flags |= flagNoHost
	}
	if ep.Guest.IsClone() {
		flags |= flagClone
	}
	if ep.Network == traits.ChildNetwork && ep.Mode.Wiring() != endpoint.ByTAP { // the launcher runs beside its TAP
		flags |= flagJob
	}
	if !ep.Mode.IsPod() {
		return flags | flagChild
	}
	if g.TrustsPods && ep.HostAccess != endpoint.Deny {
		flags |= flagTrusted
	}
	routed := func(f endpoint.Family) bool {
		return !ep.IPMasq || slices.ContainsFunc(g.RoutedFrom, func(p netip.Prefix) bool { return p.Masked() == f.Anywhere() })
	}
	if routed(endpoint.IPv4) {
		flags |= flagRouted
	}
	if ep.DualStack() && routed(endpoint.IPv6) {
		flags |= flagRouted6
	}
	return flags
}

// holdSysctl makes the host stack drop held packets from a link.
const holdSysctl = "drop_unicast_in_l2_multicast"

func (g *Guard) ensureLink(host *netns.Route, l netlink.Link) error {
	if g == nil {
		return nil
	}
	return links.SetSysctl(host, l, holdSysctl, "1")
}

func (g *Guard) checkLink(link, holds string) (problem string) {
	if g == nil || holds == "1" {
		return ""
	}
	return "/proc/sys/net/ipv4/conf/" + link + "/" + holdSysctl + " is not 1"
}

// DescribeHost tells the guard the host's addresses for NAT, if it has any, and its broadcast
// addresses. Call it before Activate, and after the host's addresses have changed.
func (d *Datapath) DescribeHost(egress, egress6 netip.Addr) error {
	pool := d.cfg.Guard.TransitPool
	lastOfSlot := bpf.Address(netip.AddrFrom4([4]byte{3: 1<<(32-endpoint.SlotBits) - 1}))
	host := bpf.ProgramHost{
		Transit:     bpf.Address(pool.Addr()) | lastOfSlot,
		TransitMask: bpf.Address(netip.AddrFrom4([4]byte(net.CIDRMask(pool.Bits(), 32)))) | lastOfSlot,
	}
	if egress.IsValid() {
		host.Egress = bpf.Address(egress)
	}
	routes, err := fib.List(netlink.FAMILY_V4, netlink.Route{Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_BROADCAST}, nil)
	if err != nil {
		return fmt.Errorf("list the host's broadcast addresses: %w", err)
	}
	broadcasts, gone := d.objects.HostBroadcasts, map[uint32]bool{}
	var key uint32
	all := broadcasts.Iterate()
	for all.Next(&key, new(uint8)) {
		gone[key] = true
	}
	errs := []error{all.Err(), d.objects.Host.Put(uint32(0), host), d.objects.Host6.Put(uint32(0), egress6.As16())}
	for _, r := range routes {
		if a, ok := netip.AddrFromSlice(r.Dst.IP.To4()); ok && bpf.Address(a)&host.TransitMask != host.Transit {
			delete(gone, bpf.Address(a))
			errs = append(errs, broadcasts.Put(bpf.Address(a), uint8(1)))
		}
	}
	for key := range gone {
		errs = append(errs, remove(broadcasts, key))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("maps of the host's addresses: %w", err)
	}
	return nil
}
