package tunnel

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// tryPeers decides for "prefer" which peers have no obstacle. A handshake is not enough, because a
// host firewall may drop VXLAN on an interface that it does not know. So each switch, to WireGuard
// or away from it, follows a trial.
func tryPeers(ctx context.Context, t Topology, wireGuardIndex int, peers []peer) error {
	index := vxlanIndex()
	hops, err := readHops(index)
	if err != nil {
		return err
	}
	var passing []Node
	byName := map[string]*peer{}
	for i := range peers {
		p := &peers[i]
		inUse := hops[p.MAC()] == hop{p.TunnelAddr(), wireGuardIndex}
		starts := p.obstacle == "" && !inUse
		ends := p.obstacle == NoHandshake && inUse // a step of the clock looks the same
		if starts {
			p.obstacle = Firewalled // until it replies
		}
		if starts || ends {
			passing = append(passing, p.Node)
			byName[p.Name] = p
		}
	}
	if index == 0 {
		return nil
	}
	for _, source := range []netip.Addr{t.Underlay.Local, t.Self.TunnelAddr()} { // of "prefer", and of "require"
		if !source.IsValid() {
			continue
		}
		// If mknetd ends meanwhile, a short trial must not switch peers to clear.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pingWait)
		passing, err = trial(ctx, t, source, passing, len(passing))
		cancel()
		if err != nil {
			return fmt.Errorf("send a trial packet: %w", err)
		}
	}
	for _, n := range passing {
		byName[n.Name].obstacle = ""
	}
	return nil
}

// vxlanIndex returns 0 until Apply has made the device.
func vxlanIndex() int {
	link, err := netlink.LinkByName(Device)
	if err != nil || !isUp(link) {
		return 0
	}
	return link.Attrs().Index
}

var etherTypeARP = binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)

// trial sends each node an ARP probe (RFC 5227) in VXLAN through WireGuard. It returns those that
// have replied when they are enough, or when ctx ends. Unlike a ping, ARP needs no further rule in a firewall.
func trial(ctx context.Context, t Topology, source netip.Addr, nodes []Node, enough int) (replied []Node, _ error) {
	if len(nodes) == 0 {
		return nil, nil
	}
	index := vxlanIndex()
	if index == 0 { // the socket would get the ARP of all links
		return nil, nil
	}
	in, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "arp", nil)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	out, err := socket.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0, "vxlan", nil)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	err = errors.Join(
		in.SetReadBuffer(pingBufferBytes),
		in.Bind(&unix.SockaddrLinklayer{Ifindex: index, Protocol: binary.NativeEndian.Uint16(etherTypeARP)}),
		out.SetWriteBuffer(pingBufferBytes),
		out.SetsockoptString(unix.SOL_SOCKET, unix.SO_BINDTODEVICE, WireGuardDevice),
		out.Bind(&unix.SockaddrInet4{Addr: source.As4()}),
	)
	if err != nil {
		return nil, err
	}
	silent := map[netip.Addr]Node{}
	for _, n := range nodes {
		silent[n.TunnelAddr()] = n
	}
	for _, n := range silent { // in random order, so that not all monitors choose the same witness
		to := &unix.SockaddrInet4{Addr: n.TunnelAddr().As4(), Port: t.Port}
		_ = out.Sendto(ctx, arpProbe(t.Self, n), 0, to) // that node then stays silent
	}
	const (
		arpBytes = 28
		senderAt = 14
	)
	arp := make([]byte, arpBytes)
	for len(replied) < enough {
		size, err := in.ReadContext(ctx, arp)
		if err != nil {
			break
		}
		sender := netip.AddrFrom4([4]byte(arp[senderAt:]))
		if n, asked := silent[sender]; asked && size == arpBytes {
			delete(silent, sender)
			replied = append(replied, n)
		}
	}
	return replied, nil
}

func arpProbe(from, to Node) []byte {
	source := from.MAC()
	destination := to.MAC()
	return slices.Concat(
		[]byte{8, 0, 0, 0, 0, 0, VNI, 0}, // VXLAN
		destination[:], source[:], etherTypeARP,
		[]byte{0, 1, 8, 0, 6, 4, 0, 1}, // a request, for IPv4 on Ethernet
		source[:], make([]byte, 4),     // the sender, without an address
		make([]byte, 6), to.TunnelAddr().AsSlice(), // the target
	)
}
