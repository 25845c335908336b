package links

import (
	"encoding/binary"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// parseReport reads index, flags, alias, MTU, group and MAC address from a report about a link;
// nil if it is cut short. Each ADD causes several reports, and the library would also decode
// their statistics.
func parseReport(data []byte) netlink.Link {
	if len(data) < unix.SizeofIfInfomsg {
		return nil
	}
	head, attributes := nl.DeserializeIfInfomsg(data), data[unix.SizeofIfInfomsg:]
	number := func(kind uint16) uint32 {
		if value := attribute(attributes, kind); len(value) == 4 {
			return binary.NativeEndian.Uint32(value)
		}
		return 0
	}
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{
		Index: int(head.Index), RawFlags: head.Flags, MTU: int(number(unix.IFLA_MTU)), Group: number(unix.IFLA_GROUP),
		Alias: unix.ByteSliceToString(attribute(attributes, unix.IFLA_IFALIAS)), HardwareAddr: attribute(attributes, unix.IFLA_ADDRESS),
	}}
}
