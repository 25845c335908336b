package links

// The kernel answers a route lookup that fails with only an errno, and never says which routing rule has matched.
// So this file repeats the lookup (fib_rules_lookup in net/core/fib_rules.c), to name the cause.

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// RouteQuery has the fields of a packet that routing rules match.
type RouteQuery struct {
	From     netip.Addr
	To       netip.AddrPort
	Protocol uint8
	Link     string // by which the packet came; "lo" for the host's own, and for the reverse path filter
	Mark     uint32
}

// Detour is another program's routing rule or route that keeps a packet from the unicast routes of the main table.
type Detour struct {
	Name    string
	Inspect string // a command that shows it
	Type    int    // of the route, such as RTN_LOCAL; for a rule, that of a route with the same effect
	// HidesEndpoint is true if it also wins over mknet's route to an endpoint with that address.
	HidesEndpoint bool
}

// Rejects reports whether the detour is of the type blackhole, unreachable or prohibit.
func (d *Detour) Rejects() bool { return d != nil && discards(netlink.Route{Type: d.Type}) }

// FindDetour returns the detour of a packet on the host. It returns nil if there is none, or if the kernel does not
// answer: callers then give their message without a name.
func FindDetour(q RouteQuery) *Detour {
	to := q.To.Addr()
	request := nl.NewNetlinkRequest(unix.RTM_GETRULE, unix.NLM_F_DUMP)
	request.AddData(&nl.RtMsg{RtMsg: unix.RtMsg{Family: uint8(familyNumber(to))}})
	rules, err := nlio.Route.Execute(request, unix.RTM_NEWRULE) // netlink.RuleList omits each rule's action
	if err != nil {
		return nil
	}
	ip := fmt.Sprintf("ip -%d", endpoint.FamilyOf(to))
	var skipTo uint32
	for _, message := range rules {
		rule := routingRule{nl.DeserializeRtMsg(message), nlio.Behind(message, unix.SizeofRtMsg)}
		priority := rule.Get(unix.FRA_PRIORITY).Uint32()
		if priority < skipTo || !rule.matches(q) {
			continue
		}
		name, show := fmt.Sprintf("routing rule %d", priority), fmt.Sprintf("%s rule show pref %d", ip, priority)
		d := &Detour{Type: int(rule.Type), HidesEndpoint: priority < PoolPriority}
		if d.Rejects() { // FR_ACT_BLACKHOLE and the others have the numbers of the route types
			d.Name = fmt.Sprintf("%s (%s)", name, strings.TrimSpace(routeTypes[d.Type]))
			d.Inspect = show
			return d
		}
		if rule.Type == unix.FR_ACT_GOTO {
			skipTo = rule.Get(unix.FRA_GOTO).Uint32()
		}
		route, err := rule.lookUp(to)
		if err == nil && route == nil {
			continue
		}
		if err != nil || isOrdinary(*route) {
			return nil
		}
		prefix := ipnet.Prefix(route.Dst)
		d.Type = route.Type
		d.HidesEndpoint = prefix.IsSingleIP() || (d.HidesEndpoint && route.Table != unix.RT_TABLE_MAIN)
		d.Name = "route " + New().brief().describe(*route)
		d.Inspect = fmt.Sprintf("%s route show table %d exact %s", ip, route.Table, prefix)
		if route.Table != unix.RT_TABLE_MAIN && route.Table != unix.RT_TABLE_LOCAL {
			d.Name += ", by " + name
			d.Inspect = show + "; " + d.Inspect
		}
		return d
	}
	return nil
}

// isOrdinary reports whether a route is mknet's own, a unicast route of the main table, or an address of the host.
func isOrdinary(r netlink.Route) bool {
	return r.Protocol == Protocol || (r.Table == unix.RT_TABLE_MAIN && r.Type == unix.RTN_UNICAST) ||
		(r.Table == unix.RT_TABLE_LOCAL && !discards(r))
}

// fraDportMask is FRA_DPORT_MASK, which newer kernels also send for a single port.
const fraDportMask = 29

// routingRule is an RTM_NEWRULE message. Its header has the layout of a route's, with the action in Type.
type routingRule struct {
	*nl.RtMsg
	nlio.Attrs
}

// matches reports whether a rule applies to a packet. A selector that the query lacks, such as oif, never matches.
func (r routingRule) matches(q RouteQuery) bool {
	contains := func(network []byte, bits uint8, a netip.Addr) bool {
		first, _ := netip.AddrFromSlice(network)
		return netip.PrefixFrom(first, int(bits)).Contains(a)
	}
	all := r.Tos == 0 && (q.Mark^r.Get(unix.FRA_FWMARK).Uint32())&r.Get(unix.FRA_FWMASK).Uint32() == 0
	for kind, value := range r.All() {
		switch kind {
		case unix.FRA_SRC:
			all = all && contains(value, r.Src_len, q.From)
		case unix.FRA_DST:
			all = all && contains(value, r.Dst_len, q.To.Addr())
		case unix.FRA_IIFNAME:
			all = all && value.Text() == q.Link
		case unix.FRA_IP_PROTO:
			all = all && value[0] == q.Protocol
		case unix.FRA_DPORT_RANGE:
			first, last := binary.NativeEndian.Uint16(value), binary.NativeEndian.Uint16(value[2:])
			port := q.To.Port()
			if mask := r.Get(fraDportMask); mask != nil {
				port &= binary.NativeEndian.Uint16(mask)
			}
			all = all && first <= port && port <= last
		case fraDportMask, unix.FRA_FWMARK, unix.FRA_FWMASK, unix.FRA_PRIORITY, unix.FRA_TABLE, unix.FRA_GOTO,
			unix.FRA_PROTOCOL, unix.FRA_SUPPRESS_PREFIXLEN, unix.FRA_SUPPRESS_IFGROUP, unix.FRA_FLOW, unix.FRA_PAD:
		default:
			all = false
		}
	}
	return all != (r.Flags&unix.FIB_RULE_INVERT != 0)
}

// lookUp returns the best route in the rule's table, or nil if the lookup goes on with the next rule.
func (r routingRule) lookUp(to netip.Addr) (best *netlink.Route, _ error) {
	if r.Type != unix.FR_ACT_TO_TBL {
		return nil, nil
	}
	bits := -1
	inTable := netlink.Route{Table: int(r.Get(unix.FRA_TABLE).Uint32())}
	err := fib.Each(familyNumber(to), inTable, func(have netlink.Route) {
		// The kernel lists the routes of one prefix by their metric.
		if prefix := ipnet.Prefix(have.Dst); prefix.Contains(to) && prefix.Bits() > bits && have.Tos == 0 {
			best, bits = &have, prefix.Bits()
		}
	})
	if err != nil || best == nil || best.Type == unix.RTN_THROW {
		return nil, err
	}
	suppress := r.Get(unix.FRA_SUPPRESS_PREFIXLEN)
	canBeSuppressed := to.Is6() || !discards(*best) // in IPv4, such a route ends the lookup with an error first
	if canBeSuppressed && suppress != nil && bits <= int(int32(suppress.Uint32())) {
		return nil, nil
	}
	return best, nil
}
