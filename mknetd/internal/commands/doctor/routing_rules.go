package doctor

// The kernel looks up the route of a forwarded packet only for a link that exists, and does not name the rule that
// has decided. So doctor follows the rules itself, as fib_rules_lookup does (net/core/fib_rules.c).

import (
	"cmp"
	"math"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// routingRule is a line of `ip rule`. netlink.Rule lacks the action.
type routingRule struct {
	header unix.RtMsg // has the layout of fib_rule_hdr, with the action in Type
	nlio.Attrs
}

// routing has the host's rules, and its routes to one address.
type routing struct {
	to     netip.Addr
	rules  []routingRule
	routes []netlink.Route // the best one first
}

func readRouting(to netip.Addr) (routing, error) {
	family := netlinkFamily(endpoint.FamilyOf(to))
	host := routing{to: to}
	messages, err := nldump.Retry(func() ([][]byte, error) {
		req := nl.NewNetlinkRequest(unix.RTM_GETRULE, unix.NLM_F_DUMP)
		req.AddData(&nl.RtMsg{RtMsg: unix.RtMsg{Family: uint8(family)}})
		return nlio.Route.Execute(req, unix.RTM_NEWRULE)
	})
	if err != nil {
		return host, err
	}
	for _, m := range messages {
		host.rules = append(host.rules, routingRule{nl.DeserializeRtMsg(m).RtMsg, nlio.Behind(m, unix.SizeofRtMsg)})
	}
	host.routes, err = listRoutes(family, func(r netlink.Route) bool { return ipnet.Prefix(r.Dst).Contains(to) })
	slices.SortStableFunc(host.routes, func(a, b netlink.Route) int {
		return cmp.Or(ipnet.Prefix(b.Dst).Bits()-ipnet.Prefix(a.Dst).Bits(), a.Priority-b.Priority)
	})
	return host, err
}

// listRoutes returns the wanted routes of all tables.
func listRoutes(family int, wanted func(netlink.Route) bool) ([]netlink.Route, error) {
	return nldump.Retry(func() (kept []netlink.Route, err error) {
		err = netlink.RouteListFilteredIter(family, &netlink.Route{}, netlink.RT_FILTER_TABLE, func(r netlink.Route) bool {
			if wanted(r) {
				kept = append(kept, r)
			}
			return true
		})
		return kept, err
	})
}

// refuses reports whether no unmarked packet of the endpoint gets a route. It also returns the priority of the rule
// that refuses them, or 0 if they pass all rules in vain.
func (h routing) refuses(ep endpoint.Endpoint) (priority uint32, refused bool) {
	var resumeAt uint32
	for _, r := range h.rules {
		priority := r.Get(unix.FRA_PRIORITY).Uint32()
		some, all := r.selects(ep, h.to)
		if !some || priority < resumeAt {
			continue
		}
		switch r.header.Type {
		case unix.FR_ACT_NOP:
			continue
		case unix.FR_ACT_GOTO:
			if r.header.Flags&unix.FIB_RULE_UNRESOLVED != 0 {
				continue
			}
			if !all {
				return 0, false
			}
			resumeAt = r.Get(unix.FRA_GOTO).Uint32()
			continue
		case unix.FR_ACT_TO_TBL:
			route, found := h.lookup(r.Get(unix.FRA_TABLE).Uint32())
			if !found || (!discards(route) && r.suppresses(route)) {
				continue
			}
			if !discards(route) {
				return 0, false
			}
		}
		if all {
			return priority, true
		}
	}
	return 0, len(h.rules) > 0
}

func (h routing) lookup(table uint32) (netlink.Route, bool) {
	for _, r := range h.routes {
		if r.Table == int(table) {
			return r, r.Type != unix.RTN_THROW
		}
	}
	return netlink.Route{}, false
}

func discards(r netlink.Route) bool {
	return r.Type == unix.RTN_BLACKHOLE || r.Type == unix.RTN_UNREACHABLE || r.Type == unix.RTN_PROHIBIT
}

func (r routingRule) suppresses(route netlink.Route) bool {
	limit := r.Get(unix.FRA_SUPPRESS_PREFIXLEN)
	isSet := len(limit) > 0 && limit.Uint32() != math.MaxUint32
	return isSet && ipnet.Prefix(route.Dst).Bits() <= int(limit.Uint32())
}

// selects reports whether the rule applies to some unmarked packets of the endpoint, and whether to all.
func (r routingRule) selects(ep endpoint.Endpoint, to netip.Addr) (some, all bool) {
	some = true
	all = r.header.Tos == 0
	for kind, value := range r.All() {
		network, _ := netip.AddrFromSlice(value) // only for the next two kinds
		switch kind {
		case unix.FRA_SRC:
			some = some && netip.PrefixFrom(network, int(r.header.Src_len)).Contains(ep.IP(endpoint.FamilyOf(to)).Address)
		case unix.FRA_DST:
			some = some && netip.PrefixFrom(network, int(r.header.Dst_len)).Contains(to)
		case unix.FRA_IIFNAME:
			some = some && value.Text() == ep.HostLink
		case unix.FRA_FWMARK:
			some = some && value.Uint32()&r.Get(unix.FRA_FWMASK).Uint32() == 0
		case unix.FRA_OIFNAME, unix.FRA_L3MDEV:
			some = false
		case unix.FRA_PRIORITY, unix.FRA_TABLE, unix.FRA_GOTO, unix.FRA_PROTOCOL, unix.FRA_FWMASK,
			unix.FRA_SUPPRESS_PREFIXLEN: // these select nothing
		default: // such as a port
			all = false
		}
	}
	all = all && some
	if r.header.Flags&unix.FIB_RULE_INVERT != 0 {
		return !all, !some
	}
	return some, all
}
