package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// tryPeers decides for "prefer" which peers have no obstacle. A handshake is not enough, because a
// host firewall may drop VXLAN on an interface that it does not know. So each switch, to WireGuard
// or away from it, follows a trial. wireIndex is the index of the WireGuard device.
func tryPeers(ctx context.Context, t topology, under underlay, wireIndex int, peers []wirePeer) error {
	var tunnelIndex int // 0 until routeByTunnel has made the device
	if tunnel, err := netlink.LinkByName(Device); err == nil && tunnel.Attrs().RawFlags&unix.IFF_UP != 0 {
		tunnelIndex = tunnel.Attrs().Index
	}
	hops, err := readHops(tunnelIndex)
	if err != nil {
		return err
	}
	passing := map[netip.Addr]*wirePeer{}
	for i, p := range peers {
		inUse := hops[p.mac()] == hop{p.tunnelAddr(), wireIndex}
		if p.obstacle == "" && !inUse {
			passing[p.tunnelAddr()], peers[i].obstacle = &peers[i], firewalled
		} else if p.obstacle == noHandshake && inUse { // a step of the clock looks the same
			passing[p.tunnelAddr()] = &peers[i]
		}
	}
	if tunnelIndex == 0 {
		return nil
	}
	for _, source := range []netip.Addr{under.local, t.Self.tunnelAddr()} { // of "prefer", and of "require"
		if source.IsValid() && len(passing) > 0 {
			replied, err := t.trial(ctx, tunnelIndex, source, passing)
			if err != nil {
				return fmt.Errorf("send a trial packet: %w", err)
			}
			maps.DeleteFunc(passing, func(a netip.Addr, _ *wirePeer) bool { return !replied[a] })
		}
	}
	for _, p := range passing {
		p.obstacle = ""
	}
	return nil
}

// trial sends each peer an ARP probe (RFC 5227) in VXLAN through WireGuard, and returns the
// tunnel addresses that reply. Unlike a ping, ARP needs no further rule in a firewall.
func (t topology) trial(ctx context.Context, tunnelIndex int, source netip.Addr, peers map[netip.Addr]*wirePeer) (map[netip.Addr]bool, error) {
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
	etherType := binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)
	err = errors.Join(
		in.SetReadBuffer(pingBufferBytes), in.Bind(&unix.SockaddrLinklayer{Ifindex: tunnelIndex, Protocol: binary.NativeEndian.Uint16(etherType)}),
		out.SetWriteBuffer(pingBufferBytes), out.SetsockoptString(unix.SOL_SOCKET, unix.SO_BINDTODEVICE, wireDevice), out.Bind(&unix.SockaddrInet4{Addr: source.As4()}))
	if err != nil {
		return nil, err
	}
	// If mknetd ends meanwhile, a short trial must not switch peers to clear.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pingWait)
	defer cancel()
	for to, p := range peers {
		own, other := t.Self.mac(), p.mac()
		frame := slices.Concat(
			[]byte{8, 0, 0, 0, 0, 0, vxlanID, 0}, other[:], own[:], etherType,
			[]byte{0, 1, 8, 0, 6, 4, 0, 1}, own[:], make([]byte, 4+6), to.AsSlice())
		_ = out.Sendto(ctx, frame, 0, &unix.SockaddrInet4{Addr: to.As4(), Port: t.Port}) // that peer then stays silent
	}
	const arpBytes, senderAt = 28, 14
	replied := map[netip.Addr]bool{}
	for arp := make([]byte, arpBytes); len(replied) < len(peers); {
		n, err := in.ReadContext(ctx, arp)
		if err != nil {
			break
		}
		if sender := netip.AddrFrom4([4]byte(arp[senderAt:])); n == arpBytes && peers[sender] != nil {
			replied[sender] = true
		}
	}
	return replied, nil
}
