package daily

import (
	"net/netip"
	"strings"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// family is the one in which the situations are played now. They run one at a time, and their
// networks always have both.
var family = netlab.IPv4

var toIPv6 = strings.NewReplacer(
	"ip route", "ip -6 route", "ip rule", "ip -6 rule", "ip -4", "ip -6", "iptables", "ip6tables", "table ip ", "table ip6 ",
	"192.0.2.0/24", "2001:db8:2::/64", "192.0.2.7/32", "2001:db8:2::7/128 nodad", "192.0.2.7", "2001:db8:2::7",
	"198.51.100.0/24", netlab.IPv6.Uplink, "198.51.100.77/24", "2001:db8:51::77/64 nodad", "198.51.100.77", "2001:db8:51::77",
	"10.91.0.200/24", "fd00:91::200/64", "10.91.0.200", "fd00:91::200", "Time to live exceeded", "Hop limit",
)

// inFamily translates a command or an address that is written for IPv4.
func inFamily(text string) string { return family.Pick(text, toIPv6.Replace(text)) }

func isIPv6() bool { return family.Family == endpoint.IPv6 }

// own returns the arguments of `ip addr add` for a single address that is usable at once.
func own(addr string) string { return addr + family.Pick("/32", "/128 nodad") }

// isFrom reports whether a source, as query returns it, has the address.
func isFrom(source, addr string) bool {
	return netip.MustParseAddrPort(source).Addr().Unmap().String() == addr
}
