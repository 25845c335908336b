package pump

import (
	"bytes"
	"encoding/binary"
	"slices"

	"golang.org/x/sys/unix"

	wire "mknet/spec/pump"
)

// This file builds and cuts TCP packets as a kernel does, without the code of segments.go.

// tcpPacket describes a packet from the TUN.
type tcpPacket struct {
	ipv6         bool
	class        byte // with the two bits of ECN
	mayFragment  bool
	id           uint16
	seq          uint32
	flags        byte
	options      []byte
	payload      []byte
	segmentBytes int  // not 0: the packet has several segments
	vnetFlags    byte // without VnetNeedsCsum the checksum is finished
}

func be16(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }

func (p tcpPacket) bytes() []byte {
	const acknowledged, window = 77, 500
	tcp := slices.Concat(be16(4000), be16(443), binary.BigEndian.AppendUint32(nil, p.seq), be16(0), be16(acknowledged),
		[]byte{byte(5+len(p.options)/4) << 4, p.flags}, be16(window), be16(0), be16(0), p.options, p.payload)
	fragment := 0x4000
	if p.mayFragment {
		fragment = 0
	}
	ip := slices.Concat([]byte{0x45, p.class}, be16(20+len(tcp)), be16(int(p.id)), be16(fragment),
		[]byte{64, unix.IPPROTO_TCP, 0, 0, 172, 30, 0, 2, 172, 30, 0, 1})
	gso := byte(wire.GSOTCPv4)
	if p.ipv6 {
		ip = slices.Concat([]byte{0x60 | p.class>>4, p.class << 4, 0, 0}, be16(len(tcp)), []byte{unix.IPPROTO_TCP, 64},
			payload(32, 0xfd))
		gso = wire.GSOTCPv6
	}
	h := wire.VnetHeader{Flags: p.vnetFlags}
	if p.vnetFlags&wire.VnetNeedsCsum != 0 {
		h.CsumStart = uint16(len(ip))
		h.CsumOffset = 16
	}
	if p.segmentBytes > 0 {
		h.GSOType = gso
		h.GSOSize = uint16(p.segmentBytes)
	}
	all := slices.Concat(h.Append(nil), ip, tcp)
	resum(all, len(ip), unix.IPPROTO_TCP)
	return slices.Clip(all)
}

// next returns the packet that follows p in its stream.
func (p tcpPacket) next(payload []byte) tcpPacket {
	segments := 1
	if p.segmentBytes > 0 {
		segments = (len(p.payload) + p.segmentBytes - 1) / p.segmentBytes
	}
	p.id += uint16(segments)
	p.seq += uint32(len(p.payload))
	p.payload = payload
	return p
}

// resum gives a packet with a virtio-net header correct checksums.
func resum(p []byte, ipBytes int, protocol byte) {
	ip := p[10 : 10+ipBytes]
	body := p[10+ipBytes:]
	addresses := ip[8:]
	if ipBytes == 20 {
		addresses = ip[12:]
		copy(ip[10:], be16(int(^folded(zeroed(ip, 10)))))
	}
	at := 16
	if protocol == unix.IPPROTO_UDP {
		at = 6
	}
	pseudo := slices.Concat(addresses, be16(int(protocol)), be16(len(body)))
	sum := folded(pseudo)
	if p[0]&wire.VnetNeedsCsum == 0 {
		sum = ^folded(append(pseudo, zeroed(body, at)...))
	}
	copy(body[at:], be16(int(sum)))
}

// onTheWire returns the IP packets that a NIC without offloads sends for a packet from the TUN. Like the kernel
// it completes checksums from their unfinished value, so a bad one stays bad (tcp_gso_segment).
func onTheWire(p []byte) (all [][]byte) {
	h := wire.ParseVnet(p)
	ip := bytes.Clone(p[10:])
	start := int(h.CsumStart)
	complete := func(ip []byte) []byte {
		copy(ip[start+int(h.CsumOffset):], be16(int(^folded(ip[start:]))))
		return ip
	}
	switch {
	case h.Flags&wire.VnetNeedsCsum == 0:
		return [][]byte{ip}
	case h.GSOType == wire.GSONone:
		return [][]byte{complete(ip)}
	}
	headerBytes := start + 4*int(ip[start+12]>>4)
	parts := slices.Collect(slices.Chunk(ip[headerBytes:], int(h.GSOSize)))
	for i, part := range parts {
		one := slices.Concat(ip[:headerBytes], part)
		tcp := one[start:]
		if start == 20 {
			copy(one[2:], be16(len(one)))
			copy(one[4:], be16(int(binary.BigEndian.Uint16(ip[4:]))+i))
			copy(one[10:], be16(int(^folded(zeroed(one[:20], 10)))))
			if folded(ip[:20]) != 0xffff { // the kernel drops it before it cuts
				one[10]++
			}
		} else {
			copy(one[4:], be16(len(tcp)))
		}
		binary.BigEndian.PutUint32(tcp[4:], binary.BigEndian.Uint32(tcp[4:])+uint32(i*int(h.GSOSize)))
		if i > 0 {
			tcp[13] &^= 0x80 // CWR
		}
		if i < len(parts)-1 {
			tcp[13] &^= 0x09 // PSH and FIN
		}
		withNewLength := folded(slices.Concat(tcp[16:18], be16(^len(ip[start:])), be16(len(tcp))))
		copy(tcp[16:], be16(int(withNewLength)))
		all = append(all, complete(one))
	}
	return all
}
