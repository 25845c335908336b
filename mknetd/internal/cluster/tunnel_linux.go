package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/endpoint"
)

const (
	// Device is the VXLAN device for packets to pods of other nodes.
	Device = "mknet-vxlan"
	// HeaderBytes is the size of the headers that VXLAN adds: IPv4, UDP, VXLAN and
	// Ethernet.
	HeaderBytes = 20 + 8 + 8 + 14
	vxlanPort   = 4789 // assigned by IANA
	// vxlanID differs from 4096, which Docker uses for its first network.
	vxlanID = 109
)

// routeByTunnel makes the VXLAN device, with a forwarding entry for each peer, and a route and a
// neighbour for each pod range. The tunnel is IPv4, and carries both families. It does not touch
// correct objects, so no packets are lost.
func routeByTunnel(self machine, under underlay, port int, peers []machine, e encryption) error {
	var device netlink.Link
	err := guard(self, under.local, port, peers, e) // before there is a device
	under.mtuBytes -= e.HeaderBytes
	if e.Required {
		// If a node refuses a decrypted packet, its ICMP error quotes that packet. To our node's
		// address the error would travel in clear.
		under.local = self.tunnelAddr()
	}
	if err == nil {
		device, err = ensureDevice(self, under, port)
	}
	if errors.Is(err, unix.EADDRINUSE) || errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("%s: %w (another program or VXLAN device cannot share UDP port %d: set kubernetes.vxlanPort on all nodes)", Device, err, port)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", Device, err)
	}
	index := device.Attrs().Index
	entries := map[int][]netlink.Neigh{} // by family
	routes := map[netip.Prefix]netlink.Route{}
	hops := map[endpoint.MAC]hop{}
	for _, p := range peers {
		mac := p.mac()
		if h, exists := e.hopTo(p); exists {
			hops[mac] = h
		}
		for _, r := range p.ranges() {
			gateway := p.gateway(r)
			family := nl.GetIPFamily(gateway.AsSlice())
			entries[family] = append(entries[family], netlink.Neigh{LinkIndex: index, Family: family, State: unix.NUD_PERMANENT, IP: gateway.AsSlice(), HardwareAddr: mac[:]})
			routes[r] = netlink.Route{LinkIndex: index, Gw: gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK)}
		}
	}
	stale, missing, err := compareRoutes(routes)
	err = errors.Join(err, deleteRoutes(stale), setHops(index, hops))
	families := []int{unix.AF_INET}
	if self.IPv6.Range.IsValid() {
		families = append(families, unix.AF_INET6)
	} else {
		err = errors.Join(err, removeGuard(endpoint.IPv6))
	}
	for _, family := range families {
		err = errors.Join(err, setNeighbours(index, family, entries[family]))
	}
	return errors.Join(err, setRoutes(missing))
}

func ensureDevice(self machine, under underlay, port int) (netlink.Link, error) {
	mac := self.mac()
	want := &netlink.Vxlan{LinkAttrs: netlink.NewLinkAttrs(), VxlanId: vxlanID, Port: port, SrcAddr: under.local.AsSlice()}
	want.Name, want.MTU, want.HardwareAddr = Device, under.mtuBytes-HeaderBytes, mac[:]
	link, err := netlink.LinkByName(Device)
	if have, ok := link.(*netlink.Vxlan); err == nil && (!ok || have.VxlanId != vxlanID || have.Port != port || have.HardwareAddr.String() != want.HardwareAddr.String()) {
		if err := netlink.LinkDel(link); err != nil {
			return nil, err
		}
		err = netlink.LinkNotFoundError{}
	} else if ok && !have.SrcAddr.Equal(want.SrcAddr) {
		err = setSource(have.Index, under.local)
	}
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		if err := netlink.LinkAdd(want); err != nil {
			return nil, fmt.Errorf("add: %w", err)
		}
		link, err = netlink.LinkByName(Device)
	}
	if err != nil {
		return nil, err
	}
	if err := setMTU(link, want.MTU); err != nil {
		return nil, err
	}
	if err := tuneDevice(self.IPv6.Range.IsValid()); err != nil {
		return nil, err
	}
	return link, raise(link, self.ranges())
}

func setMTU(link netlink.Link, mtuBytes int) error {
	if link.Attrs().MTU != mtuBytes {
		if err := netlink.LinkSetMTU(link, mtuBytes); err != nil {
			return fmt.Errorf("MTU %d: %w", mtuBytes, err)
		}
	}
	return nil
}

// raise gives a link the first address of each range and no other, and sets it up.
func raise(link netlink.Link, ranges []netip.Prefix) error {
	for _, r := range ranges {
		addr := &netlink.Addr{IPNet: ipNet(single(r.Addr()))}
		if r.Addr().Is6() {
			addr.Flags = unix.IFA_F_NODAD
		}
		// AddrReplace would report a change each time, and wake keep again.
		if err := netlink.AddrAdd(link, addr); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("address %s: %w", addr, err)
		}
	}
	return errors.Join(removeOtherAddresses(link, ranges), netlink.LinkSetUp(link))
}

// tuneDevice sets the device's sysctls. It takes IPv6 only if the guard covers that.
func tuneDevice(ipv6 bool) error {
	settings := [][3]string{{"ipv4", "forwarding", "1"}, {"ipv6", "disable_ipv6", "1"}}
	if ipv6 {
		// IPv6's "forwarding" would delete the host's advertised routes. Kernels without
		// force_forwarding forward on all links, which the engine turns on.
		settings = append(settings[:1], [][3]string{
			{"ipv6", "accept_ra", "0"}, {"ipv6", "addr_gen_mode", "1"}, {"ipv6", "force_forwarding", "1"}, {"ipv6", "disable_ipv6", "0"},
		}...)
	}
	return setSysctls(Device, settings)
}

// setSysctls writes those settings of a device that differ. Each has a family, a name and a value.
func setSysctls(device string, settings [][3]string) error {
	for _, s := range settings {
		path := "/proc/sys/net/" + s[0] + "/conf/" + device + "/" + s[1]
		have, err := os.ReadFile(path)
		if err == nil && string(have) != s[2]+"\n" {
			err = os.WriteFile(path, []byte(s[2]), 0)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// removeOtherAddresses removes the addresses of earlier pod ranges. The kernel would send
// from the oldest one, and replies would not come back.
func removeOtherAddresses(device netlink.Link, keep []netip.Prefix) error {
	addrs, err := netns.Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(device, netlink.FAMILY_ALL) })
	for _, a := range addrs {
		if !slices.ContainsFunc(keep, func(r netip.Prefix) bool { return a.IP.Equal(r.Addr().AsSlice()) }) {
			err = errors.Join(err, netlink.AddrDel(device, &a))
		}
	}
	return err
}

// removeDevice removes the tunnel's devices and its guard, if they exist.
func removeDevice() error {
	if err := errors.Join(removeLink(Device), removeLink(wireDevice)); err != nil {
		return err
	}
	return errors.Join(removeGuard(endpoint.IPv4), removeGuard(endpoint.IPv6))
}

func removeLink(name string) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		err = netlink.LinkDel(link)
	}
	if err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return nil
}

// setNeighbours replaces the device's entries of one family.
func setNeighbours(index, family int, want []netlink.Neigh) error {
	have, err := netns.Dump(func() ([]netlink.Neigh, error) { return netlink.NeighList(index, family) })
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	key := func(n netlink.Neigh) string { return n.IP.String() + " " + n.HardwareAddr.String() }
	missing := map[string]netlink.Neigh{}
	for _, n := range want {
		missing[key(n)] = n
	}
	for _, n := range have {
		if _, wanted := missing[key(n)]; wanted && n.State&unix.NUD_PERMANENT != 0 {
			delete(missing, key(n))
		} else if n.IP.IsMulticast() && family == unix.AF_INET6 {
			continue // the kernel's own
		} else if err := netlink.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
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
