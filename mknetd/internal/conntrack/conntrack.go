// Package conntrack counts and removes conntrack entries of an endpoint's address. An
// old entry would redirect packets of the address's next endpoint (CNI plugins issue
// 123).
package conntrack

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
)

// Constants from linux/netfilter/nfnetlink_conntrack.h and
// net/netfilter/nf_internals.h.
const (
	ctaFilter           = 25
	ctaFilterOrigFlags  = 1
	ctaFilterReplyFlags = 2
)

// at is one of the four addresses of an entry: the source or destination (side) of its first
// packet or of the answers (tuple).
type at struct{ tuple, side int }

var (
	opened, openedTo    = at{nl.CTA_TUPLE_ORIG, nl.CTA_IP_V4_SRC}, at{nl.CTA_TUPLE_ORIG, nl.CTA_IP_V4_DST}
	answers, answeredTo = at{nl.CTA_TUPLE_REPLY, nl.CTA_IP_V4_SRC}, at{nl.CTA_TUPLE_REPLY, nl.CTA_IP_V4_DST}
)

// Flush deletes all entries with the IPv4 address as source, in either direction.
func Flush(ctx context.Context, a netip.Addr) error {
	return flush(ctx, a, []at{opened}, []at{answers})
}

// FlushUntranslated deletes the entries of flows from and to the address, except those where
// NAT replaces it. The firewall rules then judge the deleted flows again.
func FlushUntranslated(ctx context.Context, a netip.Addr) error {
	return flush(ctx, a, []at{opened, answeredTo}, []at{answers, openedTo})
}

// flush deletes an entry if all places of one list have the address. Kernels without commit
// 1ef7f50ccc6e cannot do this, so flush reads the whole table there: 1.7 s instead of 65 ms
// for 250,000 entries.
func flush(ctx context.Context, a netip.Addr, lists ...[]at) error {
	if !a.Is4() || a.IsUnspecified() {
		return fmt.Errorf("flush conntrack entries of %q: not an endpoint's address", a)
	}
	err := context.Cause(ctx)
	for _, places := range lists {
		if err == nil {
			err = flushByFilter(a, places)
		}
	}
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL) {
		err = flushByDump(a, lists...)
	}
	if err != nil {
		return fmt.Errorf("flush conntrack entries of %s: %w", a, err)
	}
	return nil
}

// flushByFilter sends incomplete tuples and a filter. Older kernels ignore the filter and
// return an error, because they need the whole tuple.
func flushByFilter(a netip.Addr, places []at) error {
	flags := map[int]uint32{} // 0: no filter
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK)
	// Version 0 ignores the family (kernel commit e7600865db32).
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET, Version: 1})
	for _, p := range places {
		flags[p.tuple] = 1 << (p.side - nl.CTA_IP_V4_SRC) // CTA_FILTER_F_CTA_IP_SRC or _DST
		tuple := nl.NewRtAttr(p.tuple|unix.NLA_F_NESTED, nil)
		tuple.AddRtAttr(nl.CTA_TUPLE_IP|unix.NLA_F_NESTED, nil).AddRtAttr(p.side, a.AsSlice())
		req.AddData(tuple)
	}
	filter := nl.NewRtAttr(ctaFilter|unix.NLA_F_NESTED, nil)
	filter.AddRtAttr(ctaFilterOrigFlags, nl.Uint32Attr(flags[nl.CTA_TUPLE_ORIG]))
	filter.AddRtAttr(ctaFilterReplyFlags, nl.Uint32Attr(flags[nl.CTA_TUPLE_REPLY]))
	req.AddData(filter)
	if _, err := req.Execute(unix.NETLINK_NETFILTER, 0); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

// matcher selects entries with the address at all places.
type matcher struct {
	address net.IP
	places  []at
}

func (m matcher) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	is := map[at]net.IP{opened: f.Forward.SrcIP, openedTo: f.Forward.DstIP, answers: f.Reverse.SrcIP, answeredTo: f.Reverse.DstIP}
	return !slices.ContainsFunc(m.places, func(p at) bool { return !is[p].Equal(m.address) })
}

func flushByDump(a netip.Addr, lists ...[]at) error {
	var filters []netlink.CustomConntrackFilter // an entry must match one of them
	for _, places := range lists {
		filters = append(filters, matcher{a.AsSlice(), places})
	}
	_, err := netns.Dump(func() (uint, error) {
		return netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, filters...)
	})
	return err
}

// FlushUnanswered deletes unanswered flows that these addresses have begun without NAT.
// Call it after a repair of the NAT rules: the kernel looks at them only for the first
// packet of a flow, and some senders repeat their packets for ever.
func FlushUnanswered(addresses map[netip.Addr]bool) error {
	tuples, err := netns.Dump(func() (found [][]byte, err error) {
		err = each(func(source netip.Addr, entry []byte) {
			if !addresses[source] {
				return
			}
			attrs, _ := nl.ParseRouteAttrAsMap(entry) // an entry without a status does not match
			status, reply := attrs[nl.CTA_STATUS].Value, attrs[nl.CTA_TUPLE_REPLY|unix.NLA_F_NESTED].Value
			if len(status) == 4 && binary.BigEndian.Uint32(status)&seenReply == 0 && len(reply) >= destinationAt+4 && source == netip.AddrFrom4([4]byte(reply[destinationAt:])) {
				found = append(found, slices.Clone(attrs[nl.CTA_TUPLE_ORIG|unix.NLA_F_NESTED].Value))
			}
		})
		return found, err
	})
	for _, tuple := range tuples {
		req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK)
		req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET})
		req.AddData(nl.NewRtAttr(nl.CTA_TUPLE_ORIG|unix.NLA_F_NESTED, tuple))
		if _, e := req.Execute(unix.NETLINK_NETFILTER, 0); !errors.Is(e, unix.ENOENT) {
			err = errors.Join(err, e)
		}
	}
	if err != nil {
		return fmt.Errorf("flush unanswered conntrack entries: %w", err)
	}
	return nil
}

// Count returns the number of connections that each address has opened. Like connectionLimit,
// it leaves out other zones, such as that of the resolver's queries.
func Count() (map[netip.Addr]int, error) {
	count, err := netns.Dump(func() (map[netip.Addr]int, error) {
		count := map[netip.Addr]int{}
		return count, each(func(source netip.Addr, entry []byte) {
			if number(attribute(entry, nl.CTA_ZONE)) == 0 {
				count[source]++
			}
		})
	})
	if err != nil {
		return nil, fmt.Errorf("read connection tracking: %w", err)
	}
	return count, nil
}

// each calls f with the source and the attributes of each entry. It parses and keeps
// nothing, because mknetd counts regularly and the table may be large.
func each(f func(source netip.Addr, entry []byte)) error {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET})
	return req.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(entry []byte) bool {
		if len(entry) >= nl.SizeofNfgenmsg+sourceAt+4 {
			f(netip.AddrFrom4([4]byte(entry[nl.SizeofNfgenmsg+sourceAt:])), entry[nl.SizeofNfgenmsg:])
		}
		return true
	})
}

// Places of addresses in a message about an entry (ctnetlink_fill_info in
// net/netfilter/nf_conntrack_netlink.c). The attributes begin with CTA_TUPLE_ORIG,
// CTA_TUPLE_IP and CTA_IP_V4_SRC, one inside the other.
const (
	sourceAt      = 3 * unix.SizeofRtAttr   // in the attributes
	destinationAt = 3*unix.SizeofRtAttr + 4 // in a tuple: behind the source
	seenReply     = 1 << 1                  // IPS_SEEN_REPLY
)
