package resolver

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

var (
	// unroutable are "this network", loopback, multicast and broadcast (RFC 6890).
	unroutable = prefixes("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32")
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
	return within(unroutable, a) || slices.Contains(s.Metadata, a)
}

// privacy knows the addresses that open only with `private: true`.
type privacy struct {
	pools   []netip.Prefix
	netlink int
	buffer  [1024]byte
}

func newPrivacy(pools []netip.Prefix) (*privacy, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	return &privacy{pools: pools, netlink: fd}, nil
}

// isPrivate asks for the address's route, because a list of the node's addresses could be
// stale. The netlink libraries allocate more for that than a whole query costs. Do not call
// it concurrently.
func (p *privacy) isPrivate(a netip.Addr) (bool, error) {
	if within(internal, a) || within(p.pools, a) {
		return true, nil
	}
	const route, attribute, routeType = unix.SizeofNlMsghdr, unix.SizeofNlMsghdr + unix.SizeofRtMsg, unix.SizeofNlMsghdr + 7
	var request [attribute + unix.SizeofRtAttr + 4]byte
	order := binary.NativeEndian
	order.PutUint32(request[0:], uint32(len(request)))
	order.PutUint16(request[4:], unix.RTM_GETROUTE)
	order.PutUint16(request[6:], unix.NLM_F_REQUEST)
	request[route], request[route+1] = unix.AF_INET, 32
	order.PutUint16(request[attribute:], unix.SizeofRtAttr+4)
	order.PutUint16(request[attribute+2:], unix.RTA_DST)
	copy(request[attribute+unix.SizeofRtAttr:], a.AsSlice())
	_, err := unix.Write(p.netlink, request[:])
	if err == nil {
		_, err = unix.Read(p.netlink, p.buffer[:]) // the kernel has replied during the write
	}
	if err != nil {
		return false, fmt.Errorf("find the route to %s: %w", a, err)
	}
	// The other reply is an error: there is no route.
	return order.Uint16(p.buffer[4:]) == unix.RTM_NEWROUTE && p.buffer[routeType] != unix.RTN_UNICAST, nil
}
