package links

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

func (o *Object) neigh(l netlink.Link) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: l.Attrs().Index, Family: netlink.FAMILY_V4, State: netlink.NUD_PERMANENT,
		IP: o.Via.AsSlice(), HardwareAddr: net.HardwareAddr(o.MAC[:]),
	}
}

func ensureNeigh(o *Object, s nsHandle, l netlink.Link) error {
	if err := s.route.NeighSet(o.neigh(l)); err != nil {
		return fmt.Errorf("set: %w", err)
	}
	return nil
}

func checkNeigh(o *Object, s nsHandle, l netlink.Link) ([]string, error) {
	if l.Attrs().Flags&net.FlagUp == 0 { // the kernel drops the neighbours of a device that is down
		return nil, nil
	}
	// Ask for one entry: a list walks the entries of all namespaces.
	req := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, 0)
	req.AddData(&netlink.Ndmsg{Family: unix.AF_INET, Index: uint32(l.Attrs().Index)})
	req.AddData(nl.NewRtAttr(unix.NDA_DST, o.Via.AsSlice()))
	reply, err := s.get(req, unix.RTM_NEWNEIGH)
	if err != nil {
		return nil, err
	}
	if reply == nil {
		return []string{"missing"}, nil
	}
	n, err := netlink.NeighDeserialize(reply)
	if err != nil || n.State&netlink.NUD_PERMANENT != 0 && [6]byte(padded(n.HardwareAddr)) == o.MAC {
		return nil, err
	}
	return []string{fmt.Sprintf("is %s in state %#x, want %s, permanent", n.HardwareAddr, n.State, o.MAC)}, nil
}
