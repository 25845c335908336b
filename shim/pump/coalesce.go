package pump

import (
	"bytes"
	"encoding/binary"

	wire "mknet/spec/pump"
)

// Offsets in a packet from the TUN: a virtio-net header, an IPv4 header without options
// (RFC 791) and a UDP header (RFC 768).
const (
	atIP       = wire.VnetHeaderBytes
	atTOS      = atIP + 1
	atTotal    = atIP + 2
	atFragment = atIP + 6
	atTTL      = atIP + 8
	atIPSum    = atIP + 10
	atSource   = atIP + 12
	atUDP      = atIP + 20
	atUDPTotal = atUDP + 4
	atUDPSum   = atUDP + 6
	atPayload  = atUDP + 8
)

// Offsets in an IPv6 header (RFC 8200), which moves the UDP header by longer6.
const (
	atLength6 = atIP + 4
	atNext6   = atIP + 6
	longer6   = 20
)

// shift returns how far the packet's family moves the UDP header.
func shift(p []byte) int {
	if len(p) > atIP && p[atIP]>>4 == 6 {
		return longer6
	}
	return 0
}

// maxCoalesced is UDP_MAX_SEGMENTS of Linux before 6.10, so every kernel with USO accepts it.
const maxCoalesced = 64

// uncut is the virtio-net header of a single IPv4 datagram: the kernel will complete its UDP
// checksum, and there is nothing to cut.
var uncut = wire.VnetHeader{Flags: wire.VnetNeedsCsum, CsumStart: 20, CsumOffset: 6}

// datagram returns the payload size in bytes of a packet that may be joined to others, else
// 0. Such a packet has no options or extension headers, must not be fragmented (so nothing
// needs its identification, RFC 6864 section 4.1), has an unfinished UDP checksum, and its
// lengths agree.
func datagram(p []byte) int {
	by := shift(p)
	field := func(at int) int { return int(binary.BigEndian.Uint16(p[at:])) }
	switch {
	case len(p) <= atPayload+by || field(atUDPTotal+by) != len(p)-atUDP-by:
		return 0
	case by == longer6:
		if p[atNext6] != 17 || field(atLength6) != field(atUDPTotal+by) {
			return 0
		}
	case p[atIP] != 0x45 || p[atIP+9] != 17 || field(atFragment) != 0x4000 || field(atTotal) != len(p)-atIP:
		return 0
	}
	h := wire.ParseVnet(p)
	if h.HdrLen, h.CsumStart = 0, h.CsumStart-uint16(by); h != uncut { // the header length is only a hint
		return 0
	}
	return len(p) - atPayload - by
}

// sameFlow reports whether two datagrams differ only in lengths, checksums and payload.
func sameFlow(p, q []byte) bool {
	same := func(from, to int) bool { return bytes.Equal(p[from:to], q[from:to]) }
	if shift(p) == longer6 {
		return same(atIP, atLength6) && same(atNext6, atUDPTotal+longer6)
	}
	return same(atIP, atTOS+1) && p[atTTL] == q[atTTL] && same(atSource, atUDPTotal)
}

// coalescer joins consecutive datagrams of one flow into one frame. The peer's kernel cuts
// it again if the receiver needs that (USO). The peer saves a write for each datagram.
type coalescer struct {
	on       bool // both sides have USO
	open     bool // the last frame of the batch can take more datagrams
	at       int  // offset of that frame's packet
	size     int  // payload in bytes of each datagram but the last
	segments int
}

// begin remembers the packet at offset at, if more datagrams may join it.
func (c *coalescer) begin(p []byte, at int) {
	c.open = false
	if !c.on {
		return
	}
	// The peer refuses smaller segments (wire.MinGSOBytes).
	if n := datagram(p); n >= wire.MinGSOBytes {
		c.open, c.at, c.size, c.segments = true, at, n, 1
	}
}

// join appends the packet p, which was read behind the last frame, to the packet of that
// frame, which ends at end. It returns the number of bytes added, 0 if p needs a frame of
// its own.
func (c *coalescer) join(buf []byte, end int, p []byte) int {
	if !c.open {
		return 0
	}
	n, head := datagram(p), buf[c.at:end]
	if n == 0 || n > c.size || len(head)-atIP+n > wire.MaxPacketBytes || !sameFlow(head, p) {
		return 0
	}
	by := shift(p)
	copy(buf[end:], p[atPayload+by:]) // copy forwards is safe: p lies behind end
	head = buf[c.at : end+n]
	c.segments++
	c.open = n == c.size && c.segments < maxCoalesced
	if c.segments == 2 {
		h := wire.VnetHeader{Flags: wire.VnetNeedsCsum, GSOType: wire.GSOUDPL4, HdrLen: uint16(atPayload + by - atIP), GSOSize: uint16(c.size), CsumStart: uncut.CsumStart + uint16(by), CsumOffset: uncut.CsumOffset}
		h.Append(head[:0])
	}
	lengthen(head[atUDPTotal+by:], head[atUDPSum+by:], n, false)
	if by == longer6 {
		copy(head[atLength6:atLength6+2], head[atUDPTotal+by:])
	} else {
		lengthen(head[atTotal:], head[atIPSum:], n, true)
	}
	return n
}

// lengthen adds to a length field and updates the checksum over it (RFC 1624). An
// unfinished checksum is stored without its final complement.
func lengthen(length, sum []byte, by int, complemented bool) {
	was := binary.BigEndian.Uint16(length)
	now := was + uint16(by)
	binary.BigEndian.PutUint16(length, now)
	s := binary.BigEndian.Uint16(sum)
	if complemented {
		s = ^s
	}
	t := uint32(s) + uint32(^was) + uint32(now)
	t = t&0xFFFF + t>>16
	t = t&0xFFFF + t>>16
	if s = uint16(t); complemented {
		s = ^s
	}
	binary.BigEndian.PutUint16(sum, s)
}
