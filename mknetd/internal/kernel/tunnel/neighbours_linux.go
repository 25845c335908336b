package tunnel

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// readHops returns the forwarding entries of a device. One that would expire is zero.
// The package netlink does not know the link of an entry.
func readHops(index int) (map[endpoint.MAC]hop, error) {
	replies, err := nldump.Retry(func() ([][]byte, error) {
		r := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, unix.NLM_F_DUMP)
		r.AddData(&netlink.Ndmsg{Family: unix.AF_BRIDGE, Index: uint32(index)})
		return nlio.Route.Execute(r, unix.RTM_NEWNEIGH)
	})
	if err != nil {
		return nil, fmt.Errorf("list forwarding entries: %w", err)
	}
	hops := map[endpoint.MAC]hop{}
	for _, reply := range replies {
		n, err := netlink.NeighDeserialize(reply)
		if err == nil && n.LinkIndex == index && len(n.HardwareAddr) == len(endpoint.MAC{}) {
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
		r.AddData(&netlink.Ndmsg{
			Family: unix.AF_BRIDGE, Index: uint32(index), State: unix.NUD_PERMANENT, Flags: unix.NTF_SELF,
		})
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

// setNeighbours replaces the device's entries of one family.
func setNeighbours(index int, f endpoint.Family, want []neighbour) error {
	family := unix.AF_INET
	if f == endpoint.IPv6 {
		family = unix.AF_INET6
	}
	have, err := nldump.Retry(func() ([]netlink.Neigh, error) { return netlink.NeighList(index, family) })
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	key := func(n netlink.Neigh) string { return n.IP.String() + " " + n.HardwareAddr.String() }
	missing := map[string]netlink.Neigh{}
	for _, w := range want {
		n := netlink.Neigh{
			LinkIndex: index, Family: family, State: unix.NUD_PERMANENT, IP: w.addr.AsSlice(), HardwareAddr: w.mac[:],
		}
		missing[key(n)] = n
	}
	for _, n := range have {
		if _, wanted := missing[key(n)]; wanted && n.State&unix.NUD_PERMANENT != 0 {
			delete(missing, key(n))
			continue
		}
		if n.IP.IsMulticast() && family == unix.AF_INET6 {
			continue // the kernel's own
		}
		if err := netlink.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("delete neighbour %s: %w", key(n), err)
		}
	}
	for k, n := range missing {
		if err := netlink.NeighSet(&n); err != nil {
			return fmt.Errorf("neighbour %s: %w", k, err)
		}
	}
	return nil
}
