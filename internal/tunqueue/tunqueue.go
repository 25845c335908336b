// Package tunqueue sets up the queues of a child's TUN, in the same way on the host and in the child.
package tunqueue

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// packets is the length of each queue, as on Ethernet. With a TUN's default of 500, parallel downloads lose so many
// packets that TCP sends only small ones. The longer queue delays only bulk traffic.
const packets = 1000

// Route is a netlink connection to the TUN's namespace.
type Route interface {
	LinkSetTxQLen(netlink.Link, int) error
	QdiscReplace(netlink.Qdisc) error
}

// Configure sets the length of the queues, and removes their qdiscs. The kernel would make a qdisc for each of 256
// possible queues, 3 MiB in all. They would stay empty, because the device drops packets if its own ring is full.
func Configure(route Route, tun netlink.Link) error {
	if err := route.LinkSetTxQLen(tun, packets); err != nil {
		return fmt.Errorf("set txqueuelen %d: %w", packets, err)
	}
	root := netlink.QdiscAttrs{LinkIndex: tun.Attrs().Index, Parent: netlink.HANDLE_ROOT}
	if err := route.QdiscReplace(&netlink.GenericQdisc{QdiscAttrs: root, QdiscType: "noqueue"}); err != nil {
		return fmt.Errorf("set the qdisc noqueue: %w", err)
	}
	return nil
}
