package links

import (
	"net/netip"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/fib"
	"mknet/spec/endpoint"
)

// Trail returns the host's link of a generation, and the IPv4 address of the workload behind it. It needs no record.
// The results are zero if the kernel has neither.
func Trail(gen endpoint.Generation) (link string, workload netip.Addr) {
	all, _ := netlink.LinkList() // after an error the caller only shows less
	for _, l := range all {
		if l.Attrs().Alias != gen.Alias() {
			continue
		}
		link = l.Attrs().Name
		routes, _ := fib.List(netlink.FAMILY_V4, netlink.Route{LinkIndex: l.Attrs().Index, Protocol: Protocol}, nil)
		for _, r := range routes {
			if r.Dst == nil {
				continue
			}
			first, _ := netip.AddrFromSlice(r.Dst.IP.To4())
			if ones, bits := r.Dst.Mask.Size(); ones == bits {
				return link, first
			}
			return link, first.Next().Next() // a child has the second address of its subnet
		}
	}
	return link, workload
}
