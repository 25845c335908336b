package conntrack

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
)

// Ports describes a change of the host's UDP ports.
type Ports struct {
	Taken []uint16                    // have got a socket, or are published now
	Own   map[netip.AddrPort][]uint16 // published ports, by the endpoint's port behind them
}

type filterFunc func(*netlink.ConntrackFlow) bool

func (f filterFunc) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool { return f(flow) }

// Flush deletes translated UDP flows of endpoints that have a taken port without a right to
// it, or that lack their own. Their next packet is translated anew.
func (p Ports) Flush(isEndpoint func(netip.Addr) bool) error {
	if len(p.Taken) == 0 {
		return nil
	}
	taken := func(port uint16) bool { return slices.Contains(p.Taken, port) }
	wrong := filterFunc(func(f *netlink.ConntrackFlow) bool {
		source, _ := netip.AddrFromSlice(f.Forward.SrcIP.To4())
		if f.Forward.Protocol != unix.IPPROTO_UDP || !isEndpoint(source) || f.Reverse.DstIP.Equal(f.Forward.SrcIP) {
			return false
		}
		own, has := p.Own[netip.AddrPortFrom(source, f.Forward.SrcPort)], f.Reverse.DstPort
		return !slices.Contains(own, has) && (taken(has) || slices.ContainsFunc(own, taken))
	})
	if _, err := netns.Dump(func() (uint, error) {
		return netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, wrong)
	}); err != nil {
		return fmt.Errorf("flush conntrack entries with ports of the host: %w", err)
	}
	return nil
}
