// Package tunqueue sets up the queues of a child's TUNs, on the host and in the child.
package tunqueue

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// packets is the length of each queue, as on Ethernet. With a TUN's default of 500, parallel downloads lose so many
// packets that TCP sends only small ones. The longer queue delays only bulk traffic.
const packets = 1000

// Qdisc is the one qdisc that all queues of a TUN share. The kernel would make a qdisc for each of 256 possible queues,
// 3 MiB in all. They would stay empty, because the device drops packets if its own ring is full.
type Qdisc string

const (
	// ForForwarding is no qdisc at all. It suits the host's TUN, where no program sends.
	ForForwarding Qdisc = "noqueue"
	// ForPrograms hides the device's drops from the sender. Without a qdisc, a full ring gives ENOBUFS to packet sockets
	// and to sockets with IP_RECVERR, such as those of glibc's resolver.
	ForPrograms Qdisc = "pfifo"
)

// Route is a netlink connection to the TUN's namespace.
type Route interface {
	LinkSetTxQLen(netlink.Link, int) error
	QdiscReplace(netlink.Qdisc) error
}

// Configure sets the length of the queues, and their qdisc.
func Configure(route Route, tun netlink.Link, qdisc Qdisc) error {
	if err := route.LinkSetTxQLen(tun, packets); err != nil {
		return fmt.Errorf("set txqueuelen %d: %w", packets, err)
	}
	root := netlink.QdiscAttrs{LinkIndex: tun.Attrs().Index, Parent: netlink.HANDLE_ROOT}
	if err := route.QdiscReplace(&netlink.GenericQdisc{QdiscAttrs: root, QdiscType: string(qdisc)}); err != nil {
		return fmt.Errorf("set the qdisc %s: %w", qdisc, err)
	}
	return nil
}
