package links

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/mknetd/internal/traits"
	"mknet/spec/endpoint"
)

// OccupiedError means that a foreign route leads to an address. It is an ErrForeign.
type OccupiedError struct {
	Address netip.Addr
	Range   netip.Prefix // all addresses of that route
	route   string
}

func (e *OccupiedError) Error() string {
	return fmt.Sprintf("address %s: already reached by route %s: %v", e.Address, e.route, ErrForeign)
}

func (e *OccupiedError) Unwrap() error { return ErrForeign }

// Conflict returns an error if a foreign route leads to an address of the endpoint. A
// route wider than the address's range does not count. It is fast enough for each ADD;
// call it before you make the endpoint's objects.
func (h *Host) Conflict(ep endpoint.Endpoint, ranges []Range) error {
	// The subnets of an IPAM plugin count too.
	ranges = append(slices.Clone(ranges), Range{Prefix: ep.Subnet}, Range{Prefix: ep.IPv6.Subnet})
	s := h.brief()
	for _, addr := range claimedAddresses(ep, ranges) {
		r, err := s.lookup(addr)
		if err != nil {
			return err
		}
		if r == nil {
			r = h.discarding(addr)
		}
		from := slices.IndexFunc(ranges, func(r Range) bool { return r.Prefix.Contains(addr) })
		if r == nil || ipnet.Prefix(r.Dst).Bits() < ranges[from].Prefix.Bits() {
			continue
		}
		if l, err := h.route.LinkByIndex(r.LinkIndex); err == nil {
			// In a cluster, the pods' gateway is in the first /30 of the children.
			if g, ours := markOf(l); ours && (g == ep.Generation || addr == ep.Gateway) {
				continue
			}
			// Each engine knows only its own networks. Our unreachable rule would cut the host off that bridge.
			if traits.Of(ep).OwnsSubnet && l.Type() == "bridge" {
				return fmt.Errorf("address %s: the bridge %s has the subnet %s, so one of the two networks needs another: %w",
					addr, l.Attrs().Name, ipnet.Prefix(r.Dst), ErrForeign)
			}
		}
		// An IPAM plugin may share its subnet with the LAN, or with the bridge of an earlier plugin.
		if ep.IPAM != "" && r.Type == unix.RTN_UNICAST && !ipnet.Prefix(r.Dst).IsSingleIP() {
			if err := h.hidesRouter(ep.IP(endpoint.FamilyOf(addr))); err != nil {
				return err
			}
			continue
		}
		return &OccupiedError{addr, ipnet.Prefix(r.Dst), s.describe(*r)}
	}
	return nil
}

// discarding returns the route that discarded an address of a pool at the last call of Overlaps, or nil. A lookup
// fails alike for such a route and for a wide one, which does not count.
func (h *Host) discarding(addr netip.Addr) *netlink.Route {
	routes := h.discarded.Load()
	if routes == nil {
		return nil
	}
	for _, r := range *routes {
		if ipnet.Prefix(r.Dst).Contains(addr) {
			return &r
		}
	}
	return nil
}

// claimedAddresses returns the addresses that no foreign route may lead to. In the child pool and the transit pool,
// that is the whole /30.
func claimedAddresses(ep endpoint.Endpoint, ranges []Range) []netip.Addr {
	all := ep.Addresses()
	if ep.Pool != "" || ep.IPAM != "" {
		return all
	}
	for _, own := range []netip.Addr{ep.Address, ep.TransitPeer} {
		i := slices.IndexFunc(ranges, func(r Range) bool { return r.Prefix.Contains(own) })
		if i < 0 { // a job has no transit address
			continue
		}
		for _, addr := range endpoint.SlotAddresses(own) {
			if addr != ep.Address && addr != ranges[i].Prefix.Addr() { // the host may have the first address
				all = append(all, addr)
			}
		}
	}
	return all
}

// hidesRouter returns an error if the pod or its gateway would take the address of a router of the host.
func (h *Host) hidesRouter(ip endpoint.IP) error {
	hops, err := h.hops()
	for _, way := range hops {
		if way.router == ip.Address || way.router == ip.Gateway && ip.Gateway.IsGlobalUnicast() {
			return fmt.Errorf("address %s with gateway %s: %s is the host's router to %s: %w", ip.Address, ip.Gateway, way.router, way.to, ErrForeign)
		}
	}
	return err
}
