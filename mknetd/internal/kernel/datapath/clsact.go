package datapath

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/tc"
	"mknet/spec/endpoint"
)

// FilterPriority lets our filter run before all filters with a priority that tc chose (49152
// and below).
const FilterPriority uint16 = 1

func (a *attachment) on(l netlink.Link) tc.Hook {
	return tc.Hook{Route: a.d.links, Link: l, Egress: a.hook == egress, Ours: tcxNames}
}

// own returns our filter, or nil, and a foreign filter that runs before it.
func own(list []netlink.Filter) (mine *netlink.BpfFilter, before netlink.Filter) {
	for _, f := range list {
		at := f.Attrs()
		if at.Priority == FilterPriority && at.Handle == tc.Handle {
			b, _ := f.(*netlink.BpfFilter)
			return b, before
		}
		// The hash tables of a u32 filter are in the list too. They match nothing, but
		// at priority 1 they block our place.
		if before == nil && at.Priority <= FilterPriority {
			before = f
		}
	}
	return nil, before
}

func filterTitle(f netlink.Filter) string {
	return fmt.Sprintf("%s filter with priority %d, handle %#x", f.Type(), f.Attrs().Priority, f.Attrs().Handle)
}

func (a *attachment) check(l netlink.Link) (problem, error) {
	list, err := a.on(l).Filters()
	if err != nil {
		return problem{}, err
	}
	mine, before := own(list)
	if mine == nil {
		if _, current, err := a.on(l).AtTCX(a.d.jumps); current || err != nil {
			return problem{}, err
		}
		return problem{endpoint.Missing, "not attached"}, nil
	}
	if !a.isOurs(mine) {
		return problem{endpoint.Differs, fmt.Sprintf("replaced by filter %q", mine.Name)}, nil
	}
	if before != nil {
		return problem{endpoint.Foreign, "shadowed by a " + filterTitle(before)}, nil
	}
	return problem{}, nil
}

// ensure attaches the stub.
func (a *attachment) ensure(l netlink.Link) error {
	list, err := a.on(l).Filters()
	if err != nil {
		return err
	}
	mine, before := own(list)
	if mine != nil && a.isOurs(mine) {
		return shadowed(before)
	}
	mayUseTCX := mine == nil && a.wantsTCX != nil && tc.HasTCX()
	if mayUseTCX {
		found, current, err := a.on(l).AtTCX(a.d.jumps)
		if current || err != nil {
			return err
		}
		if found || a.wantsTCX() {
			return a.on(l).SetTCX(a.d.stubs[a.program])
		}
	}
	// QdiscReplace keeps an existing clsact. It fails if the link has an ingress qdisc.
	err = a.d.links.QdiscReplace(tc.Clsact(l))
	if mayUseTCX && errors.Is(err, unix.EINVAL) {
		return a.on(l).SetTCX(a.d.stubs[a.program])
	}
	if err != nil {
		return fmt.Errorf("add a clsact qdisc: %w", err)
	}
	if err := a.replaceFilter(l); err != nil {
		return errors.Join(err, shadowed(before))
	}
	if before == nil {
		return nil
	}
	// Among cls_bpf filters of one priority the newest runs first, so ours may now run
	// before the other.
	if list, err = a.on(l).Filters(); err != nil {
		return err
	}
	_, before = own(list)
	return shadowed(before)
}

func shadowed(before netlink.Filter) error {
	if before == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrShadowed, filterTitle(before))
}

// filterName contains the ID of the map that the stub jumps into, because a purge makes
// a new map.
func (a *attachment) filterName() string { return fmt.Sprintf("mknet-%s-%d", a.program, a.d.jumps) }

func (a *attachment) isOurs(f *netlink.BpfFilter) bool {
	return f.Name == a.filterName() && f.DirectAction
}

func (a *attachment) replaceFilter(l netlink.Link) error {
	return a.on(l).SetFilter(FilterPriority, a.filterName(), a.d.stubs[a.program])
}
