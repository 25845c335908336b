package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/kernel/nlio"
	"mknet/spec/endpoint"
)

// This file sets the outer addresses of VXLAN packets. The package netlink can neither name the
// link of a forwarding entry, nor change a running VXLAN device.

// hop is a forwarding entry of the VXLAN device.
type hop struct {
	to   netip.Addr
	link int // if it is not 0, packets leave by this link or not at all
}

// readHops returns the entries of a device. One that would expire is zero.
func readHops(index int) (map[endpoint.MAC]hop, error) {
	replies, err := netns.Dump(func() ([][]byte, error) {
		r := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, unix.NLM_F_DUMP)
		r.AddData(&netlink.Ndmsg{Family: unix.AF_BRIDGE, Index: uint32(index)})
		return nlio.Route.Execute(r, unix.RTM_NEWNEIGH)
	})
	if err != nil {
		return nil, fmt.Errorf("list forwarding entries: %w", err)
	}
	hops := map[endpoint.MAC]hop{}
	for _, reply := range replies {
		if n, err := netlink.NeighDeserialize(reply); err == nil && n.LinkIndex == index && len(n.HardwareAddr) == len(endpoint.MAC{}) {
			var h hop
			if n.State&unix.NUD_PERMANENT != 0 {
				h.to, _ = netip.AddrFromSlice(n.IP)
				h.link = int(nlio.Behind(reply, unix.SizeofNdMsg).Get(unix.NDA_IFINDEX).Uint32())
			}
			hops[endpoint.MAC(n.HardwareAddr)] = h
		}
	}
	return hops, nil
}

// setHops replaces each wrong entry in one step, and removes those of other nodes.
func setHops(index int, want map[endpoint.MAC]hop) error {
	have, err := readHops(index)
	send := func(verb, flags int, mac endpoint.MAC, h hop) {
		r := nl.NewNetlinkRequest(verb, flags|unix.NLM_F_ACK)
		r.AddData(&netlink.Ndmsg{Family: unix.AF_BRIDGE, Index: uint32(index), State: unix.NUD_PERMANENT, Flags: unix.NTF_SELF})
		r.AddData(nl.NewRtAttr(unix.NDA_LLADDR, mac[:]))
		r.AddData(nl.NewRtAttr(unix.NDA_DST, h.to.AsSlice()))
		if h.link != 0 {
			r.AddData(nl.NewRtAttr(unix.NDA_IFINDEX, nl.Uint32Attr(uint32(h.link))))
		}
		if _, failed := nlio.Route.Execute(r, 0); failed != nil && !errors.Is(failed, unix.ENOENT) {
			err = cmp.Or(err, fmt.Errorf("forwarding entry %s: %w", mac, failed))
		}
	}
	for mac := range have {
		if _, wanted := want[mac]; !wanted {
			send(unix.RTM_DELNEIGH, 0, mac, hop{to: netip.IPv4Unspecified()})
		}
	}
	for mac, h := range want {
		if have[mac] != h {
			send(unix.RTM_NEWNEIGH, unix.NLM_F_CREATE|unix.NLM_F_REPLACE, mac, h)
		}
	}
	return err
}

// setSource changes the source of the device's packets. If it is invalid, the kernel chooses one.
func setSource(index int, source netip.Addr) error {
	link := nl.NewIfInfomsg(unix.AF_UNSPEC)
	link.Index = int32(index)
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(nl.IFLA_INFO_KIND, []byte("vxlan"))
	info.AddRtAttr(nl.IFLA_INFO_DATA, nil).AddRtAttr(nl.IFLA_VXLAN_LOCAL, cmp.Or(source, netip.IPv4Unspecified()).AsSlice())
	r := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_ACK)
	r.AddData(link)
	r.AddData(info)
	if _, err := nlio.Route.Execute(r, 0); err != nil {
		return fmt.Errorf("source address %s: %w", source, err)
	}
	// Each forwarding entry has cached the old source with its route.
	return os.WriteFile("/proc/sys/net/ipv4/route/flush", []byte("1"), 0)
}
