package tunnel

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/nldump"
	"mknet/mknetd/internal/kernel/links"
)

// FindUnderlay reads the interface with the node's address. Behind a NAT it takes the
// egress.
func FindUnderlay(own netip.Addr) (Underlay, error) {
	addrs, err := nldump.Retry(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return Underlay{}, err
	}
	var local netip.Addr
	if i := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return a.IP.Equal(own.AsSlice()) }); i >= 0 {
		link, err := netlink.LinkByIndex(addrs[i].LinkIndex)
		if err != nil {
			return Underlay{}, err
		}
		local = own
		// Hosts that speak BGP have their address on a link that carries no packets.
		if link.Attrs().Flags&net.FlagLoopback == 0 && link.Type() != "dummy" {
			return Underlay{local, link.Attrs().MTU}, nil
		}
	}
	egress, err := links.New().Uplink("")
	if err != nil {
		return Underlay{}, fmt.Errorf("no NIC has the node's address %s: %w", own, err)
	}
	return Underlay{local, egress.MTUBytes}, nil
}
