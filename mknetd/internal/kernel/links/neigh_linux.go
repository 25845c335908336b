package links

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

func (o *Object) neigh(l netlink.Link) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: l.Attrs().Index, Family: familyNumber(o.Via), State: netlink.NUD_PERMANENT,
		IP: o.Via.AsSlice(), HardwareAddr: net.HardwareAddr(o.MAC[:]),
	}
}

func ensureNeigh(o *Object, s nsHandle, l netlink.Link) error {
	if err := s.route.NeighSet(o.neigh(l)); err != nil {
		return fmt.Errorf("set: %w", err)
	}
	return nil
}

func checkNeigh(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	if l.Attrs().Flags&net.FlagUp == 0 { // the kernel drops the neighbours of a device that is down
		return nil, nil
	}
	n, err := o.readNeigh(s, l)
	switch {
	case err != nil:
		return nil, err
	case n == nil:
		return missingObject(), nil
	case n.State&netlink.NUD_PERMANENT != 0 && [6]byte(padded(n.HardwareAddr)) == o.MAC:
		return nil, nil
	}
	return differs("is %s in state %#x, want %s, permanent", n.HardwareAddr, n.State, o.MAC), nil
}

// readNeigh asks for one entry, because a list walks those of all namespaces. It is nil if
// there is none.
func (o *Object) readNeigh(s nsHandle, l netlink.Link) (*netlink.Neigh, error) {
	req := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, 0)
	req.AddData(&netlink.Ndmsg{Family: uint8(familyNumber(o.Via)), Index: uint32(l.Attrs().Index)})
	req.AddData(nl.NewRtAttr(unix.NDA_DST, o.Via.AsSlice()))
	reply, err := s.get(req, unix.RTM_NEWNEIGH)
	if reply == nil {
		return nil, err
	}
	return netlink.NeighDeserialize(reply)
}

// ensureARP makes an entry that follows ARP like any other. But with the flag extern_learn it
// does not count against the kernel's limit of 1024 neighbours, as if it were permanent
// (net/core/neighbour.c, neigh_update_gc_list). A learned MAC address stays.
func ensureARP(o *Object, s nsHandle, l netlink.Link) error {
	have, err := o.readNeigh(s, l)
	if err != nil {
		return err
	}
	want := o.neigh(l)
	want.State, want.Flags = netlink.NUD_STALE, netlink.NTF_EXT_LEARNED
	switch {
	case have != nil && len(have.HardwareAddr) > 0:
		want.HardwareAddr = have.HardwareAddr
	case o.ep.State == endpoint.Ready:
		// The guest may have another MAC address than its record, and a wrong one would
		// cut it off for seconds. In this state the kernel asks at the next packet.
		want.State = netlink.NUD_NONE
	}
	return s.route.NeighSet(want)
}

func checkARP(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	if l.Attrs().Flags&net.FlagUp == 0 { // as in checkNeigh
		return nil, nil
	}
	switch n, err := o.readNeigh(s, l); {
	case err != nil:
		return nil, err
	case n == nil:
		return missingObject(), nil
	case n.State&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) != 0 || n.Flags&netlink.NTF_EXT_LEARNED == 0:
		return differs("has state %#x and flags %#x, want a dynamic entry with extern_learn", n.State, n.Flags), nil
	}
	return nil, nil
}
