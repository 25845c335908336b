package trace

import (
	"cmp"
	"encoding/binary"
	"slices"

	"mknet/internal/link/inetsum"
	"mknet/spec/policy"
)

// turn is the place of a segment in TCP's handshake. Both ends begin with the sequence number 0.
type turn int

const (
	syn turn = iota
	synAck
	ack
)

// packet returns a packet of the flow (RFC 791, RFC 8200).
func packet(f flow, sourcePort uint16) []byte {
	const hops = 64
	body := segment(f, sourcePort)
	if f.From.Is6() {
		return slices.Concat([]byte{0x60, 0, 0, 0, uint8(len(body) >> 8), uint8(len(body)), f.number(), hops}, f.From.AsSlice(), f.To.AsSlice(), body)
	}
	b := slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, hops, f.number(), 0, 0}, f.From.AsSlice(), f.To.AsSlice())
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)+len(body)))
	binary.BigEndian.PutUint16(b[10:], ^inetsum.Add(0, b))
	return append(b, body...)
}

// segment returns an echo request (RFC 792, RFC 4443), a TCP segment (RFC 9293) or a datagram (RFC 768).
// An echo request has sourcePort as its identifier.
func segment(f flow, sourcePort uint16) []byte {
	at := map[policy.Protocol]int{policy.ICMP: 2, policy.TCP: 16, policy.UDP: 6}[f.Protocol]
	b := make([]byte, map[policy.Protocol]int{policy.ICMP: 8, policy.TCP: 20, policy.UDP: 8}[f.Protocol])
	if f.Protocol == policy.ICMP {
		b[0] = f.family().echoRequest
		binary.BigEndian.PutUint16(b[4:], sourcePort)
		b = append(b, f.payload...)
	} else {
		binary.BigEndian.PutUint16(b, sourcePort)
		binary.BigEndian.PutUint16(b[2:], f.Port)
	}
	switch f.Protocol {
	case policy.TCP:
		b = append(b, f.payload...)
		b[12], b[13], b[14] = uint8(len(b)/4)<<4, 2, 0xff // length of the header, SYN, window
		switch f.turn {
		case synAck:
			b[11], b[13] = 1, 0x12
		case ack:
			b[7], b[11], b[13] = 1, 1, 0x10
		}
	case policy.UDP:
		b = append(b, f.payload...)
		binary.BigEndian.PutUint16(b[4:], uint16(len(b)))
	}
	// The pseudo header of IPv6 has more zeros, which do not change the sum.
	pseudo := slices.Concat(f.From.AsSlice(), f.To.AsSlice(), []byte{0, f.number(), uint8(len(b) >> 8), uint8(len(b))})
	if f.number() == uint8(policy.ICMP) {
		pseudo = nil
	}
	sum := ^inetsum.Add(inetsum.Add(0, pseudo), b)
	binary.BigEndian.PutUint16(b[at:], cmp.Or(sum, 0xffff)) // in UDP, 0 means "none"
	return b
}
