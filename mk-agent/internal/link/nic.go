package link

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/linux/procsys"
	"mknet/shim/tun"
)

// nicTypes are the kinds of a real NIC, and of that of a namespace. A driver such as dummy makes a device by itself.
var nicTypes = []string{"device", "veth", "tuntap"}

// FindNIC returns the child's first Ethernet device.
func FindNIC() (netlink.Link, error) {
	links, err := nldump.Retry(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	at := slices.IndexFunc(links, func(l netlink.Link) bool {
		return l.Attrs().EncapType == "ether" && slices.Contains(nicTypes, l.Type())
	})
	if at < 0 {
		return nil, errors.New("the child's kernel has found no NIC: add its driver with mknetd child initrd --module")
	}
	return links[at], nil
}

// OpenNIC returns the child's NIC in place of a TUN. The kernel carries its packets, so its Queue has none.
// Close the Device when done.
func OpenNIC() (*Device, error) {
	l, err := FindNIC()
	if err != nil {
		return nil, err
	}
	d := &Device{Name: l.Attrs().Name, index: l.Attrs().Index, isNIC: true}
	d.handle, err = netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("link %s: open netlink: %w", d.Name, err)
	}
	d.Queue, err = tun.None()
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	// The NIC also works without these, as in a child without /proc or IPv6.
	_, _ = procsys.Ensure("net/ipv4/conf/"+d.Name+"/arp_notify", "1") // the host learns our MAC address at once
	_, _ = procsys.Ensure("net/ipv6/conf/"+d.Name+"/accept_ra", "0")  // the agent sets the default route
	return d, nil
}
