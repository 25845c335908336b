package resolver

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/endpoint"
)

var (
	// unroutable are "this network", loopback, multicast and broadcast (RFC 6890), and in IPv6 also
	// link-local and mapped addresses.
	unroutable = prefixes("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32",
		"::/8", "fe80::/10", "ff00::/8")
	// Only this range of IPv6 is routed on the internet, without the tunnels Teredo and 6to4.
	global, tunnels = netip.MustParsePrefix("2000::/3"), prefixes("2001::/32", "2002::/16")
	nat64           = netip.MustParsePrefix("64:ff9b::/96")
	// localNAT64 is for a site's own translators (RFC 8215).
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48")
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

// translated returns the IPv4 address in a NAT64 address (RFC 6052), or else a.
func translated(a netip.Addr) netip.Addr {
	if b := a.As16(); nat64.Contains(a) {
		return netip.AddrFrom4([4]byte(b[12:]))
	}
	return a
}

func (s *Settings) neverOpens(a netip.Addr) bool {
	a = translated(a)
	return within(unroutable, a) && !localNAT64.Contains(a) || learned.IsMadeUp(a) || slices.Contains(s.Metadata, a)
}

// privacy knows the addresses that open only with `private: true`.
type privacy struct {
	pools   []netip.Prefix
	netlink *netlink.Handle
}

func newPrivacy(pools []netip.Prefix) (*privacy, error) {
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	return &privacy{pools: pools, netlink: handle}, nil
}

// isPrivate asks for the address's route, because a list of the node's addresses could be stale.
func (p *privacy) isPrivate(a netip.Addr) (bool, error) {
	a = translated(a)
	if within(internal, a) || within(p.pools, a) || a.Is6() && (!global.Contains(a) || within(tunnels, a)) {
		return true, nil
	}
	routes, err := p.netlink.RouteGet(a.AsSlice())
	var errno unix.Errno
	// No route, or one of the types unreachable, prohibit and blackhole, or no IPv6.
	if errors.As(err, &errno) && slices.Contains([]unix.Errno{unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES, unix.EINVAL, unix.EOPNOTSUPP}, errno) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("find the route to %s: %w", a, err)
	}
	return slices.ContainsFunc(routes, func(r netlink.Route) bool {
		return r.Type != unix.RTN_UNICAST || r.Gw == nil && p.isEndpoint(r.LinkIndex)
	}), nil
}

// isEndpoint finds pods outside today's pools: those of an earlier prefix, or of an IPAM plugin.
// A link that has just gone counts too.
func (p *privacy) isEndpoint(index int) bool {
	link, err := p.netlink.LinkByIndex(index)
	return err != nil || link.Attrs().Group&endpoint.AnyGroupMask == endpoint.AnyGroup
}
