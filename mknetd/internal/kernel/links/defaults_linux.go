package links

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/spec/endpoint"
)

// lostDefaults are rules and routes that the kernel has made in a child's namespace, and a flush has removed.
type lostDefaults struct {
	rules  []netlink.Rule
	routes []netlink.Route
}

// checkDefaultRules looks for the rules that lead to the tables local and main.
func (o *Object) checkDefaultRules(have []netlink.Rule) (problems []problem) {
	o.lost.rules = nil
	for _, table := range []struct {
		name             string
		number, priority int
	}{{"local", unix.RT_TABLE_LOCAL, 0}, {"main", unix.RT_TABLE_MAIN, 32766}} {
		want := netlink.NewRule()
		want.Family = o.rule().Family
		want.Table = table.number
		want.Priority = table.priority
		want.Protocol = unix.RTPROT_KERNEL
		found := slices.ContainsFunc(have, func(r netlink.Rule) bool {
			return r.Family == want.Family && r.Table == want.Table && r.Src == nil && r.Dst == nil
		})
		if !found {
			o.lost.rules = append(o.lost.rules, *want)
			problems = append(problems, problem{endpoint.Missing, "the namespace has no rule for the table " + table.name})
		}
	}
	return problems
}

// checkDefaultRoutes looks for the routes that come with an address: to the address, and to its prefix.
func (o *Object) checkDefaultRoutes(s nsHandle, l netlink.Link) (problems []problem, err error) {
	if o.routes == nil {
		o.routes, err = s.table(unix.RT_TABLE_UNSPEC)
		if err != nil {
			return nil, err
		}
	}
	o.lost.routes = nil
	need := func(to netip.Prefix, want netlink.Route) {
		want.Dst = ipnet.From(to)
		want.LinkIndex = l.Attrs().Index
		want.Protocol = unix.RTPROT_KERNEL
		found := slices.ContainsFunc(o.routes, func(r netlink.Route) bool {
			return r.Table == want.Table && r.LinkIndex == want.LinkIndex && ipnet.Prefix(r.Dst) == to
		})
		if !found {
			o.lost.routes = append(o.lost.routes, want)
			problems = append(problems, problem{endpoint.Missing, "its route to " + to.String() + " is missing"})
		}
	}
	if l.Attrs().Flags&net.FlagUp == 0 { // the kernel makes them when the link comes up
		return nil, nil
	}
	if o.Prefix.Addr().Is4() || l.Attrs().RawFlags&unix.IFF_LOWER_UP != 0 { // IPv6 also waits for a carrier
		local := netlink.Route{Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST}
		need(Single(o.Prefix.Addr()), local)
	}
	if o.Link == o.ep.PeerLink && o.Prefix.Addr().Is4() { // the plan has that of the child's link
		need(o.Prefix.Masked(), netlink.Route{Table: unix.RT_TABLE_MAIN, Scope: netlink.SCOPE_LINK})
	}
	return problems, nil
}

// restoreDefaults makes what the last Check has missed.
func (o *Object) restoreDefaults(s nsHandle) error {
	for _, r := range o.lost.rules {
		if err := unless(unix.EEXIST, s.route.RuleAdd(&r)); err != nil {
			return fmt.Errorf("add the kernel's rule: %w", err)
		}
	}
	for _, r := range o.lost.routes {
		if err := unless(unix.EEXIST, s.route.RouteAppend(&r)); err != nil {
			return fmt.Errorf("add the kernel's route: %w", err)
		}
	}
	return nil
}
