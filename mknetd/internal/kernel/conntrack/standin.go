package conntrack

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"sync"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// ownInserts counts the entries of Insert, so that they cost no ADD a walk of the table.
var ownInserts struct {
	sync.RWMutex
	count uint32
}

// Flow is a flow of TCP or UDP, as its first packet has it before NAT.
type Flow struct {
	Protocol uint8
	From, To netip.AddrPort
	Zone     uint16
}

// Insert makes the entry that the flow's first packet would have left, had it not been dropped at the end of
// POSTROUTING. source and mark are those of that packet. Call Delete soon: packets can prolong the entry.
func (f Flow) Insert(c *nlio.Conn, source netip.AddrPort, mark uint32) error {
	const natSource, natIPv4, natPorts, natIPv6, portMin = 6, 1, 3, 4, 1 // linux/netfilter/nfnetlink_conntrack.h
	const liberal = 8                                                    // IP_CT_TCP_FLAG_BE_LIBERAL
	req := f.request(nl.IPCTNL_MSG_CT_NEW, unix.NLM_F_CREATE|unix.NLM_F_EXCL)
	req.AddData(f.tuple(nl.CTA_TUPLE_REPLY, f.To, f.From))
	req.AddData(nl.NewRtAttr(nl.CTA_TIMEOUT, binary.BigEndian.AppendUint32(nil, 5)))
	req.AddData(nl.NewRtAttr(nl.CTA_MARK, binary.BigEndian.AppendUint32(nil, mark)))
	if source != f.From {
		nat := nl.NewRtAttr(unix.NLA_F_NESTED|natSource, nil)
		nat.AddRtAttr(map[bool]int{true: natIPv4, false: natIPv6}[source.Addr().Is4()], source.Addr().AsSlice())
		nat.AddRtAttr(unix.NLA_F_NESTED|natPorts, nil).AddRtAttr(portMin, nl.BEUint16Attr(source.Port()))
		req.AddData(nat)
	}
	if f.Protocol == unix.IPPROTO_TCP {
		info := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO, nil)
		tcp := info.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO_TCP, nil)
		tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_STATE, []byte{nl.TCP_CONNTRACK_SYN_SENT})
		tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, []byte{liberal, liberal})
		tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_FLAGS_REPLY, []byte{liberal, liberal})
		req.AddData(info)
	}
	ownInserts.Lock()
	defer ownInserts.Unlock()
	if _, err := c.Execute(req, 0); err != nil {
		return fmt.Errorf("add a conntrack entry: %w", err)
	}
	ownInserts.count++
	return nil
}

// Exists reports whether an entry has the flow's addresses and ports, in either of its directions. Each error means no,
// because a kernel without zones refuses the question about one.
func (f Flow) Exists(c *nlio.Conn) bool {
	_, err := c.Execute(f.request(nl.IPCTNL_MSG_CT_GET, 0), 0)
	return err == nil
}

// Delete removes the flow's entry. After an error the entry expires, or has never existed.
func (f Flow) Delete(c *nlio.Conn) { _, _ = c.Execute(f.request(nl.IPCTNL_MSG_CT_DELETE, 0), 0) }

func (f Flow) request(kind, flags int) *nl.NetlinkRequest {
	family := uint8(nl.GetIPFamily(f.From.Addr().AsSlice()))
	req := nlio.NetfilterRequestIn(family, unix.NFNL_SUBSYS_CTNETLINK, kind, flags|unix.NLM_F_ACK,
		f.tuple(nl.CTA_TUPLE_ORIG, f.From, f.To))
	if f.Zone != 0 {
		req.AddData(nl.NewRtAttr(nl.CTA_ZONE, nl.BEUint16Attr(f.Zone)))
	}
	return req
}

func (f Flow) tuple(kind int, from, to netip.AddrPort) *nl.RtAttr {
	source, destination := nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	if from.Addr().Is6() {
		source, destination = nl.CTA_IP_V6_SRC, nl.CTA_IP_V6_DST
	}
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|kind, nil)
	ip := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil)
	ip.AddRtAttr(source, from.Addr().AsSlice())
	ip.AddRtAttr(destination, to.Addr().AsSlice())
	ports := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	ports.AddRtAttr(nl.CTA_PROTO_NUM, []byte{f.Protocol})
	ports.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(from.Port()))
	ports.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(to.Port()))
	return tuple
}
