package attack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
)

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
// byte of the outer UDP header, and one that is honest.
func segmentsOnlyThePayload(t *testing.T, from sender, uplink wire) {
	const ethernet, outerIPv4, outerIPv6, vxlan = 14, 0x20, 0x40, 8 + 14 // VIRTIO_NET_HDR_GSO_UDP_TUNNEL_*
	outer := packet{src: from.address, dst: from.family.Addr(netlab.InternetAddr), proto: udp, port: openPort}
	inner := honestly(packet{src: closedAddr, dst: closedAddr, proto: tcp, flags: ack, payload: append(make([]byte, 2900), "the end."...)}).ip
	send := func(kind uint8, outerAt, innerAt int) error {
		p := outer
		p.transport = slices.Concat(make([]byte, innerAt), inner)
		// Each byte of the source port can begin an IP header.
		binary.BigEndian.PutUint64(p.transport, uint64(0x4545)<<48|openPort<<32|uint64(len(p.transport))<<16)
		innerAt += ethernet + int(outer.header())
		h := pump.VnetHeader{Flags: pump.VnetNeedsCsum, GSOType: pump.GSOTCPv4 | kind, GSOSize: 1000, CsumStart: uint16(innerAt + 20), CsumOffset: 16}
		offsets := binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(make([]byte, 10), uint16(outerAt)), uint16(innerAt))
		_, err := from.device.Write(slices.Concat(h.Append(nil), offsets, binary.BigEndian.AppendUint16(from.link, etherType(from.family)), p.bytes()))
		return err
	}
	// In IPv6 only the kernel can refuse a header that claims IPv4, and not all do: see docs/micro-vms.md.
	for innerAt := 0; innerAt < 8 && from.family == netlab.IPv4; innerAt++ {
		_ = send(outerIPv4, ethernet+20, innerAt) // the kernel refuses some
	}
	inner[len(inner)-1] = '!'
	check(t, send(map[netlab.Family]uint8{netlab.IPv4: outerIPv4, netlab.IPv6: outerIPv6}[from.family], ethernet+int(outer.header()), 8+vxlan))
	effect := "addresses and ports stay"
	for _, ip := range uplink.until(t, from.family, "the end!") {
		if got := dissect(ip); got.dst != outer.dst || binary.BigEndian.Uint16(got.transport[2:]) != openPort {
			effect = "leaves as " + course(ip)
			t.Error(effect)
		}
	}
	row(t, fmt.Sprint("verdict in ", from.family, ": a tunnel's header on the ports"), from.kind, effect)
}
