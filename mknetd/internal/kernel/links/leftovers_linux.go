package links

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
)

// RemoveLeftovers removes the TUNs, TAPs and route tables of children that have neither a record nor a veth. Without
// a record, mknetd does not find a child's namespace, so they stay until a caller brings it. Hold its lock.
func (h *Host) RemoveLeftovers(ctx context.Context, ns *netns.Namespace, recorded []endpoint.Endpoint) error {
	s := h.at(endpoint.InNamespace, ns)
	all, err := nldump.Retry(s.route.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	living := map[endpoint.Generation]bool{}
	tables := map[int]bool{}
	for _, ep := range recorded {
		living[ep.Generation] = true
		tables[int(ep.RouteTable)] = true
	}
	for _, l := range all {
		if g, ours := markOf(l); ours && l.Type() == "veth" {
			living[g] = true
		}
	}
	livingLinks := map[string]bool{}
	for _, l := range all { // links go first, because without its rule a child could use the main table
		g, ours := markOf(l)
		switch {
		case !ours:
		case living[g]:
			livingLinks[l.Attrs().Name] = true
		case l.Type() == "tuntap":
			if err := unless(unix.ENODEV, s.route.LinkDel(l)); err != nil {
				return fmt.Errorf("delete the leftover link %s: %w", l.Attrs().Name, err)
			}
		}
	}
	return s.removeTablesExcept(ctx, tables, livingLinks)
}

// removeTablesExcept removes the rules and routes of the children's tables. It keeps these tables, and those that
// route for these links.
func (s nsHandle) removeTablesExcept(ctx context.Context, tables map[int]bool, links map[string]bool) error {
	rules, err := s.rules()
	if err != nil {
		return err
	}
	for _, r := range rules {
		ofChild := r.Protocol == Protocol && r.IifName != "" && r.Table >= RouteTableBase
		if !ofChild || tables[r.Table] || links[r.IifName] {
			continue
		}
		family := endpoint.IPv4
		if r.Family == unix.AF_INET6 {
			family = endpoint.IPv6
		}
		fallback, rule := tableSteps(family, r.IifName, uint32(r.Table))
		if err := removeRoute(ctx, &Object{Step: fallback}, s); err != nil {
			return fmt.Errorf("leftover table %d: %w", r.Table, err)
		}
		if err := removeRule(ctx, &Object{Step: rule}, s); err != nil {
			return fmt.Errorf("leftover rule %d: %w", r.Priority, err)
		}
	}
	return nil
}
