package conntrack

import (
	"net/netip"
	"sync"

	"github.com/ti-mo/conntrack"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

var filter6 struct {
	sync.Mutex
	known, works bool
}

// filtersIPv6 returns true if the kernel's filter finds IPv6 addresses. In many kernels it selects
// the entries of all other addresses (ctnetlink_filter_match_tuple), so a flush would end the host's
// connections. Stable kernels get the fix too, so the version does not tell.
func filtersIPv6() bool {
	filter6.Lock()
	defer filter6.Unlock()
	if !filter6.known {
		works, err := probeFilter6()
		filter6.known, filter6.works = err == nil, works && err == nil // the table may be full: try again later
	}
	return filter6.works
}

// probeFilter6 adds an entry in the discard prefix (RFC 6666), and reads it through the filter.
func probeFilter6() (found bool, _ error) {
	c, err := conntrack.Dial(nil)
	if err != nil {
		return false, err
	}
	defer c.Close()
	from, to := netip.MustParseAddr("100::1"), netip.MustParseAddr("100::2")
	probe := conntrack.NewFlow(unix.IPPROTO_UDP, 0, from, to, 9, 9, 30, 0)
	if err := c.Create(probe); err != nil {
		return false, err
	}
	defer func() { _ = c.Delete(probe) }() // else it expires
	err = nlio.Netfilter.Each(filtered(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, from, []at{opened, answeredTo}), func(a nlio.Attrs) {
		found = found || parseEntry(a).Original.From == from.As16()
	})
	return found, err
}
