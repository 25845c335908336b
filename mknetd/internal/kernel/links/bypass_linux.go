package links

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
)

// KindBypass is the kind of fault for a link of another network in a pod.
const KindBypass = "foreign-link"

// Bypasses returns a fault for each link by which packets can leave a pod unseen by mknet.
func (h *Host) Bypasses(ep endpoint.Endpoint) (faults []endpoint.Fault, _ error) {
	outer, err := HostLink(h.route.Handle, ep)
	if err != nil || outer == nil {
		return nil, err
	}
	all, err := nldump.Retry(func() ([]netlink.Link, error) { return linksIn(outer.Attrs().NetNsID, 0) })
	if errors.Is(err, unix.EINVAL) { // the kernel is deleting the namespace
		return nil, nil
	}
	for _, l := range all {
		if _, ours := markOf(l); !ours && l.Attrs().Index != outer.Attrs().ParentIndex && leavesPod(l) {
			faults = append(faults, endpoint.Fault{
				Kind: KindBypass, Object: fmt.Sprintf("%+q", l.Attrs().Name), Where: endpoint.InNamespace,
				Problem: "belongs to another network, and leads around the policy of " + ep.Pod.Name,
			})
		}
	}
	return faults, err
}

// leavesPod is true for a NIC, and for a link whose peer or parent is in another namespace. The
// packets of a pod's own VPN pass mknet. So do those of nested containers behind its own bridge.
func leavesPod(l netlink.Link) bool {
	a := l.Attrs()
	return isUp(l) && a.MasterIndex == 0 && (a.NetNsID >= 0 || l.Type() == "device")
}

// isUp leaves out the loopback link.
func isUp(l netlink.Link) bool {
	return l.Attrs().RawFlags&(unix.IFF_UP|unix.IFF_LOOPBACK) == unix.IFF_UP
}

// wentDown is false for a new link, whose report marks all flags as changed.
func wentDown(report *nl.IfInfomsg) bool {
	return report.Flags&(unix.IFF_UP|unix.IFF_LOOPBACK) == 0 && report.Change&^unix.IFF_RUNNING == unix.IFF_UP
}
