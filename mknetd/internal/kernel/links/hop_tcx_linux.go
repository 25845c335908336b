package links

import (
	"net"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/tc"
	"mknet/spec/endpoint"
)

// The stubs of the first hop go to tcx (Linux 6.6), which needs no qdisc, in two cases. A TAP's
// qdiscs belong to its VMM. And the kernel stops a running link for a moment to add a clsact, while
// an upgrade must lose no packet. Other new links get filters, because tcx waits for RCU.

// prefersTCX returns true for a stub whose hook has no filters, or a foreign one first. tcx runs
// before all filters, so it does not suit a link on which a program of clone.c must run first.
func (o *Object) prefersTCX(filters []netlink.Filter) bool {
	return o.isFirstHop() && !hasGuestFilters(*o.ep) && (len(filters) == 0 || filters[0].Attrs().Handle != tc.Handle)
}

// needsTCX returns true if the stub can and should go to tcx.
func (o *Object) needsTCX(s nsHandle, l netlink.Link) (bool, error) {
	if !o.isFirstHop() || !tc.HasTCX() || l.Attrs().Flags&net.FlagUp == 0 && o.ep.Mode.Wiring() != endpoint.ByTAP {
		return false, nil
	}
	list, err := o.on(s, l).Filters()
	return o.prefersTCX(list), err
}

// isAtTCX returns true if a stub at tcx jumps into today's map.
func (o *Object) isAtTCX(s nsHandle, l netlink.Link) (current bool, err error) {
	err = s.do(func() error {
		_, current, err = o.on(s, l).AtTCX(o.host.jumps.Load().id)
		return err
	})
	return current, err
}
