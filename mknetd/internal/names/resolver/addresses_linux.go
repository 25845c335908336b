package resolver

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/nat64"
	"mknet/spec/endpoint"
)

var (
	// unroutable are "this network", loopback, multicast and broadcast (RFC 6890), and in IPv6 also
	// link-local and mapped addresses.
	unroutable = prefixes("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32",
		"::/8", "fe80::/10", "ff00::/8")
	// Only this range of IPv6 is routed on the internet, without the tunnels Teredo and 6to4.
	global, tunnels = netip.MustParsePrefix("2000::/3"), prefixes("2001::/32", "2002::/16")
	// internal are the other ranges that sites use and the internet does not route.
	internal = prefixes("10.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24", "192.168.0.0/16", "198.18.0.0/15", "240.0.0.0/4")
)

func prefixes(texts ...string) (list []netip.Prefix) {
	for _, t := range texts {
		list = append(list, netip.MustParsePrefix(t))
	}
	return list
}

func within(list []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Contains(a) })
}

func (s *Settings) neverOpens(a netip.Addr) bool {
	to := s.NAT64.Translate(a)
	return within(unroutable, to) && !nat64.Local.Contains(to) || learned.IsMadeUp(to) || slices.Contains(s.Metadata, to) || slices.Contains(s.Metadata, a)
}

// The widest IPv6 routes without a gateway that count as a network of the site. A VPN, PPP or
// mobile link also has such routes for the internet, such as ::/0, ::/1 or 2000::/3.
const (
	widestOnLink   = 16
	widestByTunnel = 48 // a large site (RFC 6177); a provider's /32 is public
)

const subnetBits = 64

// privacy knows the addresses that open only with `private: true`.
type privacy struct {
	ranges  []netip.Prefix
	nat64   nat64.Prefixes
	netlink *netlink.Handle
}

func newPrivacy(s Settings) (*privacy, error) {
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	return &privacy{ranges: slices.Concat(internal, s.Pools, s.Private), nat64: s.NAT64, netlink: handle}, nil
}

// isPrivate asks for the address's route, because a list of the node's addresses could be stale.
func (p *privacy) isPrivate(a netip.Addr) (bool, error) {
	a = p.nat64.Translate(a)
	if within(p.ranges, a) || a.Is6() && (!global.Contains(a) || within(tunnels, a)) {
		return true, nil
	}
	routes, err := p.routesTo(a)
	return slices.ContainsFunc(routes, func(r netlink.Route) bool {
		return r.Type != unix.RTN_UNICAST || inOwnSubnet(a, r) || r.Gw == nil && p.isNear(a, r.LinkIndex)
	}), err
}

// isOfNode reports whether the host or one of its endpoints has the address.
func (p *privacy) isOfNode(a netip.Addr) (bool, error) {
	routes, err := p.routesTo(p.nat64.Translate(a))
	return slices.ContainsFunc(routes, func(r netlink.Route) bool {
		if r.Type != unix.RTN_UNICAST || r.Gw != nil { // a child is behind a gateway too, but in a pool
			return r.Type != unix.RTN_UNICAST
		}
		link, err := p.netlink.LinkByIndex(r.LinkIndex)
		return err != nil || isOfEndpoint(link)
	}), err
}

func isOfEndpoint(link netlink.Link) bool {
	return link.Attrs().Group&endpoint.AnyGroupMask == endpoint.AnyGroup
}

func (p *privacy) routesTo(a netip.Addr) ([]netlink.Route, error) {
	routes, err := p.netlink.RouteGet(a.AsSlice())
	var errno unix.Errno
	// No route, or one of the types unreachable, prohibit and blackhole, or no IPv6.
	if errors.As(err, &errno) && slices.Contains([]unix.Errno{unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES, unix.EINVAL, unix.EOPNOTSUPP}, errno) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("find the route to %s: %w", a, err)
	}
	return routes, nil
}

// inOwnSubnet finds the host's IPv6 neighbours if it reaches them through the router, as with
// an address from DHCPv6 and no advertised prefix.
func inOwnSubnet(a netip.Addr, r netlink.Route) bool {
	source, _ := netip.AddrFromSlice(r.Src) // an invalid one contains nothing
	return a.Is6() && netip.PrefixFrom(source, subnetBits).Contains(a)
}

// isNear judges an address whose route has no gateway. It finds pods outside today's pools, and
// the machines of a LAN, whose IPv6 addresses are global. A link or route that has just gone
// counts too.
func (p *privacy) isNear(a netip.Addr, linkIndex int) bool {
	link, err := p.netlink.LinkByIndex(linkIndex)
	if err != nil || isOfEndpoint(link) {
		return true
	}
	if a.Is4() {
		return false
	}
	widest := widestOnLink
	if link.Attrs().RawFlags&(unix.IFF_POINTOPOINT|unix.IFF_NOARP) != 0 {
		widest = widestByTunnel
	}
	// Only with FIBMatch does the kernel tell the route's own prefix.
	routes, err := p.netlink.RouteGetWithOptions(a.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	return err != nil || slices.ContainsFunc(routes, func(r netlink.Route) bool {
		if r.Dst == nil {
			return false
		}
		bits, _ := r.Dst.Mask.Size()
		return bits >= widest
	})
}
