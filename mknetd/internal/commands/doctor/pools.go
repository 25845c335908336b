package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// checkPools finds routes and addresses of the host that make a pool unusable.
// A running mknetd reports overlaps itself.
func checkPools(_ context.Context, n *Input) (found []Finding) {
	if n.daemonErr == nil {
		n.noteCauses("pool-overlap", "pod-pool-overlap")
		return n.coveredPools()
	}
	overlaps, err := links.New().Overlaps(n.Config.Ranges())
	if err != nil {
		return n.unreadable("routes cannot be read: " + err.Error())
	}
	for _, o := range overlaps {
		if o.ByDefaults { // the first child gets an error with the cure
			continue
		}
		found = append(found, finding("pool-overlap", o.String(), overlapAdvice))
	}
	return found
}

// namedRoutes limits the routes in a finding.
const namedRoutes = 8

// coveredPools names the pools whose free addresses all have a route of another program.
func (n *Input) coveredPools() (found []Finding) {
	list, err := fib.List(netlink.FAMILY_ALL, netlink.Route{}, func(r netlink.Route) bool {
		isConsulted := r.Table == unix.RT_TABLE_MAIN || r.Table == unix.RT_TABLE_LOCAL
		inPool := slices.ContainsFunc(n.pools, func(p pool) bool { return p.hasPart(ipnet.Prefix(r.Dst)) })
		return isConsulted && inPool && r.Protocol != links.Protocol
	})
	n.noteError(err, n.runAgain())
	routes := map[netip.Prefix]netlink.Route{}
	for _, r := range list {
		routes[ipnet.Prefix(r.Dst)] = r
	}
	for _, p := range n.pools {
		covering := p.coveredBy(routes, n.endpoints)
		covering = slices.DeleteFunc(covering, func(to netip.Prefix) bool { return leadsToEndpoint(routes[to]) })
		if len(covering) == 0 || n.isOverlapped(p) {
			continue
		}
		var names, commands []string
		for _, to := range covering[:min(len(covering), namedRoutes)] {
			name, command := describeRoute(routes[to])
			names = append(names, name)
			commands = append(commands, command)
		}
		found = append(found, finding("pool-covered",
			fmt.Sprintf("%s (%s) has no usable address, because routes of the host cover all free ones: %s",
				p.name, p.prefix, more(strings.Join(names, ", "), len(covering)-len(names)+1)),
			"configure another pool in "+n.ConfigAt+". Or, if the host does not need them: "+cure.AsRoot(commands...)))
	}
	return found
}

// leadsToEndpoint recognizes the route of an endpoint that is newer than doctor's list, or gone again.
func leadsToEndpoint(r netlink.Route) bool {
	if r.Protocol != unix.RTPROT_KERNEL {
		return false
	}
	link, err := netlink.LinkByIndex(r.LinkIndex)
	return err != nil || link.Attrs().Group&endpoint.AnyGroupMask == endpoint.AnyGroup
}

// isOverlapped reports whether mknetd refuses the whole pool. It then names the cause itself.
func (n *Input) isOverlapped(p pool) bool {
	overlaps, _ := links.New().Overlaps(n.Config.Ranges()) // after an error, doctor may name the cause twice
	return slices.ContainsFunc(overlaps, func(o links.Overlap) bool {
		return o.Prefix == p.prefix || o.Prefix == p.prefix6 || o.Prefix == p.transit
	})
}

// hasPart reports whether the prefix is in the pool, and smaller than it.
func (p pool) hasPart(part netip.Prefix) bool {
	return slices.ContainsFunc([]netip.Prefix{p.prefix, p.prefix6, p.transit}, func(whole netip.Prefix) bool {
		return whole.Contains(part.Addr()) && part.Bits() > whole.Bits()
	})
}

// coveredBy returns the destinations of the routes that cover the pool's free slots, or nil if a slot is usable.
func (p pool) coveredBy(routes map[netip.Prefix]netlink.Route, eps []endpoint.Endpoint) (covering []netip.Prefix) {
	inUse := map[netip.Addr]bool{}
	for _, ep := range eps {
		inUse[ep.Address] = true
		if ep.Mode.IsChild() && ep.Address.Is4() {
			for _, a := range endpoint.SlotAddresses(ep.Address) {
				inUse[a] = true
			}
		}
	}
	seen := map[netip.Prefix]bool{}
	for slot := range p.slots {
		if inUse[p.address(slot)] {
			continue
		}
		to, covered := widestRoute(routes, p.claims(slot))
		if !covered {
			return nil
		}
		if !seen[to] {
			seen[to] = true
			covering = append(covering, to)
		}
	}
	return covering
}

// claims returns the addresses that the endpoint of a slot needs.
func (p pool) claims(slot uint32) []netip.Addr {
	all := []netip.Addr{p.address(slot)}
	if p.prefix6.IsValid() {
		all = append(all, endpoint.Twin(all[0], p.prefix, p.prefix6))
	}
	if p.mode.IsChild() {
		subnet := endpoint.SlotAddresses(all[0])
		transit := endpoint.SlotAddresses(endpoint.Pools{Child: p.prefix, Transit: p.transit}.At(slot).TransitPeer)
		all = slices.Concat(all, subnet[:], transit[:])
	}
	// The host may have the first address of a range.
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return a == p.prefix.Addr() || a == p.transit.Addr() })
}

// widestRoute returns the destination of the widest route to the first of the addresses that has one.
func widestRoute(routes map[netip.Prefix]netlink.Route, addresses []netip.Addr) (netip.Prefix, bool) {
	for _, addr := range addresses {
		for bits := range addr.BitLen() + 1 {
			to := netip.PrefixFrom(addr, bits).Masked()
			if _, found := routes[to]; found {
				return to, true
			}
		}
	}
	return netip.Prefix{}, false
}

// describeRoute returns the name of a route, and the command that removes it or the address behind it.
func describeRoute(r netlink.Route) (name, remove string) {
	to := ipnet.Prefix(r.Dst)
	remove = "ip route del " + to.String()
	if r.Table == unix.RT_TABLE_LOCAL {
		remove += " table local"
	}
	link, err := netlink.LinkByIndex(r.LinkIndex)
	if err != nil { // the route has several hops, or none
		return to.String(), remove
	}
	device := quote.Word(link.Attrs().Name)
	if r.Protocol == unix.RTPROT_KERNEL {
		remove = fmt.Sprintf("ip address flush dev %s to %s", device, to)
	}
	return fmt.Sprintf("%s dev %s", to, device), remove
}
