package doctor

import (
	"bytes"
	"context"
	"net"
	"os"
	"slices"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/endpoint"
)

// checkPods names pods that have cut themselves off. mknetd does not repair their side.
func checkPods(ctx context.Context, n *Node) (found []Finding) {
	var faults []string
	cut := map[string][]endpoint.Endpoint{}
	for _, ep := range n.endpoints {
		if !ep.Mode.IsPod() || ep.State != endpoint.Ready || ctx.Err() != nil {
			continue
		}
		// A DEL takes the same things away, and holds the kernel's lock until the link is gone too.
		if fault := insideFault(ep); fault != "" && fault == insideFault(ep) {
			if cut[fault] = append(cut[fault], ep); len(cut[fault]) == 1 {
				faults = append(faults, fault)
			}
		}
	}
	for _, fault := range faults {
		found = append(found, Finding{
			What: "the interface inside a pod " + fault + ": " + more(Name(cut[fault][0]), len(cut[fault])),
			Do:   "nothing if its owner wants that. Otherwise start the container again: mknetd repairs only the host's side",
		})
	}
	return found
}

// insideFault judges only a namespace in which no other link is up, because a VM or a VPN can
// use the interface in many ways. checkObjects reports a missing namespace or interface.
func insideFault(ep endpoint.Endpoint) string {
	ns, err := netns.Open(ep.Namespace.Path)
	if err != nil {
		return ""
	}
	defer ns.Close()
	all, err := ns.Netlink().LinkList()
	all = slices.DeleteFunc(all, func(l netlink.Link) bool {
		return l.Attrs().Name != ep.IfName && l.Attrs().Flags&(net.FlagUp|net.FlagLoopback) != net.FlagUp
	})
	if err != nil || !ns.ID().Same(ep.Namespace) || len(all) != 1 || all[0].Attrs().Name != ep.IfName {
		return ""
	}
	link := all[0]
	if link.Attrs().Flags&net.FlagUp == 0 {
		return "is down"
	}
	for _, a := range ep.Addresses() {
		if lost := lostInside(ns, link, ep.IP(endpoint.FamilyOf(a))); lost != "" && !hasOwnStack(ns, link) {
			return "has lost its " + endpoint.FamilyOf(a).String() + " " + lost
		}
	}
	return ""
}

// lostInside accepts any route to other networks, because chained plugins replace the default one.
func lostInside(ns *netns.Namespace, link netlink.Link, ip endpoint.IP) string {
	family := netlinkFamily(ip.Family())
	addresses, err := ns.Netlink().AddrList(link, family)
	if err == nil && !slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IP.Equal(ip.Address.AsSlice()) }) {
		return "address"
	}
	routes, err := ns.Netlink().RouteListFiltered(family, &netlink.Route{}, netlink.RT_FILTER_TABLE) // all tables
	if err == nil && ip.MainDefault && !slices.ContainsFunc(routes, func(r netlink.Route) bool {
		return r.Gw != nil || len(r.MultiPath) > 0 || r.Dst == nil || r.Dst.IP.IsUnspecified()
	}) {
		return "routes"
	}
	return ""
}

// hasOwnStack recognizes a runtime such as gVisor, which takes the addresses and reads the frames itself.
func hasOwnStack(ns *netns.Namespace, link netlink.Link) bool {
	var sockets []byte
	_ = ns.Do(func() (err error) { // the file is missing if the kernel has no packet sockets
		sockets, err = os.ReadFile("/proc/thread-self/net/packet")
		return err
	})
	return bytes.Count(sockets, []byte("\n")) > 1 || link.Attrs().Xdp != nil && link.Attrs().Xdp.Attached
}

func netlinkFamily(f endpoint.Family) int {
	if f == endpoint.IPv6 {
		return netlink.FAMILY_V6
	}
	return netlink.FAMILY_V4
}
