package conntrack

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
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

// Flush deletes all entries with one of the addresses as source, in either direction.
func Flush(ctx context.Context, addresses ...netip.Addr) error {
	return flushEach(ctx, addresses, []at{opened}, []at{answers})
}

// FlushUntranslated deletes the entries of flows from and to the addresses, except those where
// NAT replaces them. The firewall rules then judge the deleted flows again.
func FlushUntranslated(ctx context.Context, addresses ...netip.Addr) error {
	return flushEach(ctx, addresses, []at{opened, answeredTo}, []at{answers, openedTo})
}

func flushEach(ctx context.Context, addresses []netip.Addr, lists ...[]at) (err error) {
	for _, a := range addresses {
		err = errors.Join(err, flush(ctx, a, lists...))
	}
	return err
}

func familyOf(a netip.Addr) uint8 {
	if a.Is6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

// flush deletes an entry if all places of one list have the address. Kernels without commit
// 1ef7f50ccc6e cannot do this, so flush reads the whole table there: 1.7 s instead of 65 ms
// for 250,000 entries. In IPv6 it also does so if filtersIPv6 is false.
func flush(ctx context.Context, a netip.Addr, lists ...[]at) error {
	if !a.IsValid() || a.Is4In6() || a.IsUnspecified() {
		return fmt.Errorf("flush conntrack entries of %q: not an endpoint's address", a)
	}
	err := context.Cause(ctx)
	if err == nil && a.Is6() && !filtersIPv6() {
		err = unix.EOPNOTSUPP
	}
	for _, places := range lists {
		if err == nil {
			err = flushByFilter(a, places)
		}
	}
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL) {
		err = flushByDump(ctx, a, lists...)
	}
	if err != nil {
		return fmt.Errorf("flush conntrack entries of %s: %w", a, err)
	}
	return nil
}

// flushByFilter sends incomplete tuples and a filter. Older kernels ignore the filter and
// return an error, because they need the whole tuple.
func flushByFilter(a netip.Addr, places []at) error {
	if _, err := nlio.Netfilter.Execute(filtered(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, a, places), 0); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

// filtered returns a request for the entries that have the address in all places.
func filtered(kind, options int, a netip.Addr, places []at) *nl.NetlinkRequest {
	flags := map[int]uint32{} // 0: no filter
	req := nlio.NetfilterRequestIn(familyOf(a), unix.NFNL_SUBSYS_CTNETLINK, kind, options)
	for _, p := range places {
		flags[p.tuple] = 1 << (p.side - nl.CTA_IP_V4_SRC) // CTA_FILTER_F_CTA_IP_SRC or _DST
		if a.Is6() {
			p.side += nl.CTA_IP_V6_SRC - nl.CTA_IP_V4_SRC
		}
		tuple := nl.NewRtAttr(p.tuple|unix.NLA_F_NESTED, nil)
		tuple.AddRtAttr(nl.CTA_TUPLE_IP|unix.NLA_F_NESTED, nil).AddRtAttr(p.side, a.AsSlice())
		req.AddData(tuple)
	}
	filter := nl.NewRtAttr(ctaFilter|unix.NLA_F_NESTED, nil)
	filter.AddRtAttr(ctaFilterOrigFlags, nl.Uint32Attr(flags[nl.CTA_TUPLE_ORIG]))
	filter.AddRtAttr(ctaFilterReplyFlags, nl.Uint32Attr(flags[nl.CTA_TUPLE_REPLY]))
	req.AddData(filter)
	return req
}

func flushByDump(ctx context.Context, a netip.Addr, lists ...[]at) error {
	if Setting("count", 1) == 0 { // a dump visits each bucket even then, which takes longer than a whole ADD
		return nil
	}
	return deleteIn(ctx, familyOf(a), func(e *Entry) bool {
		is := map[at]Address{opened: e.Original.From, openedTo: e.Original.To, answers: e.Reply.From, answeredTo: e.Reply.To}
		return slices.ContainsFunc(lists, func(places []at) bool {
			return !slices.ContainsFunc(places, func(p at) bool { return is[p] != a.As16() })
		})
	})
}

// FlushUnanswered deletes unanswered flows that these addresses have begun without NAT.
// Call it after a repair of the NAT rules: the kernel looks at them only for the first
// packet of a flow, and some senders repeat their packets for ever.
func FlushUnanswered(ctx context.Context, addresses map[netip.Addr]bool) error {
	return DeleteIf(ctx, func(e *Entry) bool {
		return !e.Replied && e.Reply.To == e.Original.From && addresses[e.Original.From.Addr()]
	})
}

// Count returns the number of connections that each address has opened. Like connectionLimit,
// it leaves out other zones, such as that of the resolver's queries.
func Count() (map[netip.Addr]int, error) {
	count, err := nldump.Retry(func() (map[netip.Addr]int, error) {
		count := map[netip.Addr]int{}
		return count, each(unix.AF_UNSPEC, func(e *Entry) {
			if e.Zone == 0 {
				count[e.Original.From.Addr()]++
			}
		})
	})
	if err != nil {
		return nil, fmt.Errorf("read connection tracking: %w", err)
	}
	return count, nil
}
