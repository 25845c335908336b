package links

import (
	"context"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// A VMM and its scripts work in the namespace of their guest, and may remove by accident what
// the guest needs. This file reports that.

func (o *Object) leadsToGuest() bool {
	return o.ep.Mode.HasNIC() && o.Where == inHost && o.Link == o.ep.HostLink
}

func (o *Object) noteGuest(hostLink netlink.Link) {
	o.host.guests.Store(o.ep.Generation, int32(hostLink.Attrs().NetNsID))
}

// losses need no reports about links: one that goes down or gets another MAC address loses its
// neighbours.
var losses = nlio.Groups{
	Protocol: unix.NETLINK_ROUTE, BufferBytes: watchBufferBytes, Everywhere: true,
	Numbers: []uint32{
		unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_NEIGH, unix.RTNLGRP_TC,
		unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV6_NETCONF,
	},
	Types: []uint16{unix.RTM_DELADDR, unix.RTM_DELROUTE, unix.RTM_DELRULE, unix.RTM_DELNEIGH, unix.RTM_DELQDISC, unix.RTM_DELTFILTER, unix.RTM_NEWNETCONF},
}

// WatchGuests calls lost if the namespace of a guest with a NIC loses an address, a route, a
// rule, a neighbour or a filter, or changes its forwarding, until ctx ends. It waits for
// watchSettle first, so that a script can finish. Reconcile finds what a flood of reports hides.
func (h *Host) WatchGuests(ctx context.Context, lost func(endpoint.Generation), broken func(error)) {
	var mu sync.Mutex
	changed := map[int32]bool{}
	report := func() {
		mu.Lock()
		defer mu.Unlock()
		for gen, id := range h.guests.Range {
			if changed[id.(int32)] {
				lost(gen.(endpoint.Generation))
			}
		}
		clear(changed)
	}
	follow(ctx, losses, broken, func(r *nlio.Reports) error {
		return r.Until(func(kind uint16, data []byte) bool {
			if r.Namespace == nlio.Here || kind == unix.RTM_NEWNETCONF && isNewDevice(data) {
				return false
			}
			mu.Lock()
			defer mu.Unlock()
			if len(changed) == 0 {
				time.AfterFunc(watchSettle, report)
			}
			changed[r.Namespace] = true
			return false
		})
	})
}

// netconfProxyNeigh is NETCONFA_PROXY_NEIGH of linux/netconf.h. Both families have it.
const netconfProxyNeigh = 5

// isNewDevice is true for the report with all sysctls of a device. That of a change has only one.
func isNewDevice(data []byte) bool {
	sysctls := nlio.Behind(data, netconfBytes)
	return sysctls.Get(netconfForwarding) != nil && sysctls.Get(netconfProxyNeigh) != nil
}
