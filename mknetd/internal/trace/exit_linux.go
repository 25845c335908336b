package trace

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// exit describes the link by which a request would have left the host.
type exit struct {
	index  int
	source netip.Addr
	peer   netip.Addr // it decides on the router
	readAt time.Time

	name    string
	mac     [6]byte
	foreign bool   // source is no address of the host
	dead    string // why no packet gets beyond the link
}

// readExit reads a sound link at most once a second, because the audit probes several endpoints together.
func (in *injector) readExit(index int, source, peer netip.Addr) (exit, error) {
	isSound := in.exit.dead == "" && !in.exit.foreign
	isSameWay := in.exit.index == index && in.exit.source == source && in.exit.peer == peer
	if isSound && isSameWay && time.Since(in.exit.readAt) < time.Second {
		return in.exit, nil
	}
	link, err := in.route.LinkByIndex(index)
	if err != nil {
		return exit{}, fmt.Errorf("read the uplink: %w", err)
	}
	local, err := fib.IsLocal(in.route.Handle, source)
	if err != nil {
		return exit{}, err
	}
	in.exit = exit{index: index, source: source, peer: peer, readAt: time.Now(), name: link.Attrs().Name, foreign: !local}
	copy(in.exit.mac[:], link.Attrs().HardwareAddr)
	queue, _ := links.DeadQueue(in.route, link) // no answer, no verdict
	if link.Attrs().RawFlags&unix.IFF_LOWER_UP == 0 {
		in.exit.dead = "it has no carrier"
	} else if queue != nil {
		in.exit.dead = fmt.Sprintf("its qdisc %s has dropped all packets", queue.Type())
	} else if router := in.silentRouter(link.Attrs(), peer); router != nil {
		in.exit.dead = fmt.Sprintf("the router %s does not answer", router)
	}
	return in.exit, nil
}

// silentRouter returns the router for peer, if the kernel has just asked for it in vain. It sends no packet.
func (in *injector) silentRouter(link *netlink.LinkAttrs, peer netip.Addr) net.IP {
	const recent = 30 * 100 // in ticks of USER_HZ; without traffic, a failed entry outlasts its cause
	routes, _ := in.route.RouteGetWithOptions(peer.AsSlice(), &netlink.RouteGetOptions{OifIndex: link.Index})
	if len(routes) == 0 || routes[0].Gw == nil {
		return nil
	}
	all, _ := in.route.NeighList(link.Index, nl.GetIPFamily(routes[0].Gw)) // no entry, no verdict
	for _, n := range all {
		if n.IP.Equal(routes[0].Gw) && n.State&(netlink.NUD_FAILED|netlink.NUD_INCOMPLETE) != 0 && n.Updated < recent {
			return n.IP
		}
	}
	return nil
}

// hasDefaultRoute reads the main table, whichever rules lead there.
func hasDefaultRoute(f endpoint.Family) bool {
	routes, _ := netlink.RouteList(nil, nl.GetIPFamily(f.Anywhere().Addr().AsSlice())) // no list, no verdict
	return slices.ContainsFunc(routes, func(r netlink.Route) bool {
		return r.Type == unix.RTN_UNICAST && ipnet.Prefix(r.Dst).Bits() <= 0
	})
}
