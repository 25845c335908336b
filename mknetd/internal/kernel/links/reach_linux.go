package links

import (
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
)

// Reach has the facts about the host's routes that decide how it refuses a connection.
type Reach struct {
	MayLackIPv4 bool // IPv4 flows may lack a route, and a lookup can tell
	LinkLocal   int  // index of the link for a link-local address without a zone; 0: none
}

// Reach reads all IPv4 routes, so call it only after Watch reports a change. A dual-stack node
// is prepared to lose IPv4 at any time, because its endpoints have a family to fall back to.
func (h *Host) Reach(dualStack bool) (reach Reach, err error) {
	reach.LinkLocal = h.linkLocalIndex()
	reach.MayLackIPv4, err = h.plainIPv4(dualStack)
	return reach, err
}

func (h *Host) linkLocalIndex() int {
	r, _ := h.brief().lookup(netip.MustParseAddr("fe80::ffff:ffff:ffff:1")) // fails on a kernel without IPv6
	if r == nil {
		return 0
	}
	return r.LinkIndex
}

// LacksIPv4 returns true if no table has an IPv4 default route, or the halves of one that VPNs use.
// It returns false if routing is too special for a lookup by addresses and mark to judge a packet.
func (h *Host) LacksIPv4() (bool, error) { return h.plainIPv4(false) }

func (h *Host) plainIPv4(mayHaveDefault bool) (bool, error) {
	s := nsHandle{route: h.route}
	ways, err := s.routesOf(unix.AF_INET, unix.RT_TABLE_UNSPEC, func(r netlink.Route) bool {
		proxied := r.Type == unix.RTN_LOCAL && r.Table != unix.RT_TABLE_LOCAL
		return proxied || !mayHaveDefault && r.Type == unix.RTN_UNICAST && ipnet.Prefix(r.Dst).Bits() <= 1
	})
	if err != nil || len(ways) > 0 {
		return false, err
	}
	rules, err := s.rules()
	return err == nil && !slices.ContainsFunc(rules, func(r netlink.Rule) bool {
		return r.Family == unix.AF_INET && (r.IifName != "" || r.IPProto > 0 || r.Dport != nil || r.Sport != nil)
	}), err
}
