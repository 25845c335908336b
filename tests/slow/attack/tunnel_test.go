package attack

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A guest cannot change a packet's course by the offsets of a tunnel, with a policy or without.
// In IPv4 the node has no IPv6, because the TAP of a dual-stack guest has further filters.
func TestVerdictOnTunnelOffload(t *testing.T) { netlab.EachFamily(t, verdictOnTunnelOffload) }

func verdictOnTunnelOffload(t *testing.T, f netlab.Family) {
	n := node.NewIn(t, f)
	uplink := softUplink(t, n)
	for _, kind := range []string{"tap", "clone"} {
		ep, queue := addTAP(t, n, kind)
		netlab.Run(t, "conntrack", "-F") // so that NAT keeps the source port
		if from := guestSender(kind, f, ep, queue); tunnelOffload(t, from) {
			t.Run(kind, func(t *testing.T) { segmentsOnlyThePayload(t, from, uplink) })
			confine(t, n, onlyOpenPort, kind)
			t.Run(kind+"_with_a_policy", func(t *testing.T) { segmentsOnlyThePayload(t, from, uplink) })
		}
	}
}

// tunnelOffload lets a guest ask for the segmentation of tunnels, as a VMM can since Linux 6.17.
// It returns false on an older kernel.
func tunnelOffload(t *testing.T, from sender) (ok bool) {
	const headerBytes, tunnelGSO = 24, 0x80 // struct virtio_net_hdr_v1_hash_tunnel, TUN_F_UDP_TUNNEL_GSO
	raw, err := from.device.SyscallConn()
	check(t, err)
	check(t, raw.Control(func(fd uintptr) {
		check(t, unix.IoctlSetPointerInt(int(fd), unix.TUNSETVNETHDRSZ, headerBytes))
		err = unix.IoctlSetInt(int(fd), unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4|unix.TUN_F_TSO6|tunnelGSO)
	}))
	if !errors.Is(err, unix.EINVAL) {
		check(t, err)
	}
	return err == nil
}

// segmentsOnlyThePayload sends tunnels whose virtio-net header puts the inner IP header on each
// byte of the outer headers, and one that is honest. The kernel compares the offsets only with
// the shortest headers of the family that the sender names, and it removes tags of VLAN 0 later.
func segmentsOnlyThePayload(t *testing.T, from sender, uplink wire) {
	const outerIPv4, outerIPv6, vxlan = 0x20, 0x40, 8 + 14 // VIRTIO_NET_HDR_GSO_UDP_TUNNEL_*
	const firstInner = 14 + 20 + 8
	outer := packet{src: from.address, dst: from.family.Addr(netlab.InternetAddr), proto: udp, port: openPort}
	honest := func(payload []byte) []byte {
		return honestly(packet{src: closedAddr, dst: closedAddr, proto: tcp, flags: ack, payload: payload}).ip
	}
	// innerAt counts from the outer UDP header, and may be negative.
	send := func(kind uint8, tags, innerAt int, inner []byte) error {
		link := binary.BigEndian.AppendUint16(slices.Concat(from.link, bytes.Repeat([]byte{0x81, 0, 0, 0}, tags)), etherType(from.family))
		p, outerAt := outer, len(link)+int(outer.header())
		p.transport = slices.Concat(make([]byte, max(innerAt, 0)), inner)
		// Each byte of the source port can begin an IP header.
		binary.BigEndian.PutUint64(p.transport, uint64(0x4545)<<48|openPort<<32|uint64(len(p.transport))<<16)
		innerAt += outerAt
		if kind == outerIPv4 {
			outerAt = firstInner - 8
		}
		h := pump.VnetHeader{Flags: pump.VnetNeedsCsum, GSOType: pump.GSOTCPv4 | kind, GSOSize: 1000, CsumStart: uint16(innerAt + 20), CsumOffset: 16}
		offsets := binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(make([]byte, 10), uint16(outerAt)), uint16(innerAt))
		_, err := from.device.Write(slices.Concat(h.Append(nil), offsets, link, p.bytes()))
		return err
	}
	for _, tags := range []int{0, 1, 2, 14} {
		for innerAt := firstInner - (14 + 4*tags + int(outer.header())); innerAt < 8; innerAt++ {
			for _, size := range []int{100, 1100} { // the short one gets only a checksum
				_ = send(outerIPv4, tags, innerAt, honest(make([]byte, size))) // the kernel refuses some
			}
		}
	}
	check(t, send(map[netlab.Family]uint8{netlab.IPv4: outerIPv4, netlab.IPv6: outerIPv6}[from.family], 0, 8+vxlan, honest(append(make([]byte, 2900), "the end."...))))
	arrived := uplink.until(t, from.family, "the end.")
	for _, ip := range arrived {
		if course(ip) != course(arrived[len(arrived)-1]) {
			t.Error("leaves as", course(ip))
		}
	}
}
