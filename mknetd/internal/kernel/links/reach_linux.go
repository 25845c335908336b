package links

import (
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// LacksIPv4 returns true if no table has an IPv4 default route, or the halves of one that VPNs use.
// It returns false if routing is too special for a lookup by addresses and mark to judge a packet.
func (h *Host) LacksIPv4() (bool, error) {
	s := nsHandle{route: h.route}
	ways, err := s.routesOf(unix.AF_INET, unix.RT_TABLE_UNSPEC, func(r netlink.Route) bool {
		proxied := r.Type == unix.RTN_LOCAL && r.Table != unix.RT_TABLE_LOCAL
		return proxied || r.Type == unix.RTN_UNICAST && prefixOf(r.Dst).Bits() <= 1
	})
	if err != nil || len(ways) > 0 {
		return false, err
	}
	rules, err := s.rules()
	return err == nil && !slices.ContainsFunc(rules, func(r netlink.Rule) bool {
		return r.Family == unix.AF_INET && (r.IifName != "" || r.IPProto > 0 || r.Dport != nil || r.Sport != nil)
	}), err
}
