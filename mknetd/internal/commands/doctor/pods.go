package doctor

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// checkPods names pods that have cut themselves off. mknetd does not repair their side.
func checkPods(ctx context.Context, n *Input) (found []Finding) {
	var faults []string
	cut := map[string][]endpoint.Endpoint{}
	for _, ep := range n.endpoints {
		if !ep.Mode.IsPod() || ep.State != endpoint.Ready || ctx.Err() != nil {
			continue
		}
		// A DEL takes the same things away, and holds the kernel's lock until the link is gone too.
		if fault := n.insideFault(ep); fault != "" && fault == n.insideFault(ep) {
			if cut[fault] = append(cut[fault], ep); len(cut[fault]) == 1 {
				faults = append(faults, fault)
			}
		}
	}
	for _, fault := range faults {
		found = append(found, Finding{
			What: "the interface inside a pod " + fault + ": " + more(records.Name(cut[fault][0]), len(cut[fault])),
			Do: "nothing if its owner wants that. Otherwise start the container again, because mknetd repairs only the host's side: " +
				n.showCommand(cut[fault][0].Generation),
		})
	}
	return found
}

// insideFault leaves a missing namespace or interface to checkObjects.
func (n *Input) insideFault(ep endpoint.Endpoint) string {
	outside, err := netlink.LinkByName(ep.HostLink)
	if err != nil {
		return ""
	}
	ns, err := netns.Open(ep.Namespace.Path)
	if err != nil {
		if !errors.Is(err, os.ErrNotExist) && !errors.Is(err, netns.ErrNotNamespace) {
			n.noteError(err, n.runAllChecks())
		}
		return ""
	}
	defer ns.Close()
	link, err := ns.Netlink().LinkByIndex(outside.Attrs().ParentIndex) // the pod may have renamed it
	if err != nil || !ns.ID().Same(ep.Namespace) || link.Attrs().ParentIndex != outside.Attrs().Index {
		return ""
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		return "is down"
	}
	for _, a := range ep.Addresses() {
		if lost := lostInside(ns, link, ep.IP(endpoint.FamilyOf(a))); lost != "" && !hasOwnStack(ns, link) && !servesGuest(ns, link) {
			return "has lost its " + endpoint.FamilyOf(a).String() + " " + lost
		}
	}
	return ""
}

func lostInside(ns *netns.Namespace, link netlink.Link, ip endpoint.IP) string {
	family := netlinkFamily(ip.Family())
	addresses, err := ns.Netlink().AddrList(nil, family)
	if err == nil && !slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IP.Equal(ip.Address.AsSlice()) }) {
		return "address"
	}
	// A VPN or a chained plugin may replace the default route: by one of another link, or by narrower ones.
	leadsOut := func(r netlink.Route) bool {
		return r.Type == unix.RTN_UNICAST && (r.Dst == nil || r.Dst.IP.IsUnspecified() || len(r.MultiPath) > 0 ||
			r.Gw != nil && r.LinkIndex == link.Attrs().Index && r.Dst.String() != ip.Subnet.String())
	}
	routes, err := ns.Netlink().RouteListFiltered(family, &netlink.Route{}, netlink.RT_FILTER_TABLE) // all tables
	if err == nil && ip.MainDefault && !slices.ContainsFunc(routes, leadsOut) {
		return "default route"
	}
	return ""
}

// servesGuest recognizes a link whose packets go on to a VM: by a bridge, tc, a macvtap or a routed TAP.
func servesGuest(ns *netns.Namespace, link netlink.Link) bool {
	qdiscs, _ := ns.Netlink().QdiscList(link) // the pod may be gone by now
	all, _ := ns.Netlink().LinkList()
	return link.Attrs().MasterIndex != 0 ||
		slices.ContainsFunc(qdiscs, func(q netlink.Qdisc) bool { return q.Attrs().Parent == netlink.HANDLE_INGRESS }) ||
		slices.ContainsFunc(all, func(l netlink.Link) bool {
			return l.Type() == "tuntap" && len(l.Attrs().HardwareAddr) > 0 || l.Attrs().NetNsID < 0 && l.Attrs().ParentIndex == link.Attrs().Index
		})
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
