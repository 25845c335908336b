package links

import (
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Networks returns the networks that the host reaches without a router, by links of other programs
// that have neighbours. It asks the routes of all tables, because an address from DHCPv6 has no
// prefix. Call it after Watch reports a change.
func (h *Host) Networks() (networks []netip.Prefix, err error) {
	routes, err := nsHandle{route: h.route}.routesOf(netlink.FAMILY_ALL, unix.RT_TABLE_UNSPEC, func(r netlink.Route) bool {
		p := prefixOf(r.Dst)
		forwarded := p.IsValid() && !p.Addr().IsMulticast() && !(p.Addr().Is6() && p.Addr().IsLinkLocalUnicast())
		return r.Type == unix.RTN_UNICAST && r.Gw == nil && r.Via == nil && forwarded && !p.IsSingleIP()
	})
	if err != nil {
		return nil, err
	}
	links, err := h.foreignLinks()
	if err != nil {
		return nil, err
	}
	for _, r := range routes {
		l := links[r.LinkIndex]
		if l == nil || l.Attrs().RawFlags&(unix.IFF_NOARP|unix.IFF_LOOPBACK) != 0 {
			continue
		}
		if _, ours := markOf(l); !ours {
			networks = append(networks, prefixOf(r.Dst))
		}
	}
	slices.SortFunc(networks, netip.Prefix.Compare)
	return slices.Compact(networks), nil
}
