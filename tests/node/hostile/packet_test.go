package hostile

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
)

const (
	tcp, udp = unix.IPPROTO_TCP, unix.IPPROTO_UDP

	fin, syn, rst, psh, ack, urg = 1, 2, 4, 8, 16, 32 // flags of TCP
)

var be = binary.BigEndian

// numbers are the sequence and acknowledgment numbers of a segment.
type numbers struct{ seq, ack uint32 }

// message is a TCP segment, a UDP datagram or an echo request.
type message struct {
	from, to netip.AddrPort
	proto    byte
	numbers
	flags          byte
	window, urgent uint16
	options, data  []byte
}

func (m message) icmp() byte {
	if m.to.Addr().Is6() {
		return unix.IPPROTO_ICMPV6
	}
	return unix.IPPROTO_ICMP
}

func (m message) checksumAt() int {
	switch m.proto {
	case tcp:
		return 16
	case udp:
		return 6
	}
	return 2
}

func (m message) pseudoHeader(length int) []byte {
	if m.proto == unix.IPPROTO_ICMP {
		return nil
	}
	return slices.Concat(m.from.Addr().AsSlice(), m.to.Addr().AsSlice(), []byte{0, m.proto, byte(length >> 8), byte(length)})
}

func (m message) bytes() []byte {
	b := be.AppendUint16(be.AppendUint16(nil, m.from.Port()), m.to.Port())
	switch m.proto {
	case tcp:
		b = append(be.AppendUint32(be.AppendUint32(b, m.seq), m.ack), byte(20+len(m.options))<<2, m.flags)
		b = append(be.AppendUint32(be.AppendUint16(b, m.window), uint32(m.urgent)), m.options...)
	case udp:
		b = append(be.AppendUint16(b, uint16(8+len(m.data))), 0, 0)
	case unix.IPPROTO_ICMP:
		b = append([]byte{8, 0, 0, 0}, b...)
	case unix.IPPROTO_ICMPV6:
		b = append([]byte{128, 0, 0, 0}, b...)
	}
	b = append(b, m.data...)
	check := ^sum(m.pseudoHeader(len(b)), b)
	if check == 0 {
		check = 0xffff // for UDP, 0 means none
	}
	be.PutUint16(b[m.checksumAt():], check)
	return b
}

// sum adds as RFC 1071 does. Only the last part may have an odd length.
func sum(parts ...[]byte) uint16 {
	var total uint32
	for _, b := range parts {
		for ; len(b) > 1; b = b[2:] {
			total += uint32(be.Uint16(b))
		}
		if len(b) == 1 {
			total += uint32(b[0]) << 8
		}
	}
	for total > 0xffff {
		total = total>>16 + total&0xffff
	}
	return uint16(total)
}

// extension is an extension header of IPv6. In IPv4 it becomes so many bytes of options.
type extension struct {
	kind  byte
	bytes int // a multiple of 8
}

func (e extension) String() string { return fmt.Sprintf("type %d of %d bytes", e.kind, e.bytes) }

// chain puts extension headers before a body, and returns the type of the first one.
func chain(headers []extension, next byte, body []byte) (byte, []byte) {
	for _, e := range slices.Backward(headers) {
		h := make([]byte, e.bytes)
		h[0] = next
		switch e.kind {
		case unix.IPPROTO_FRAGMENT:
			h = h[:8]
		case unix.IPPROTO_AH:
			h[1] = byte(e.bytes/4 - 2)
		case unix.IPPROTO_ROUTING:
			h[1] = byte(e.bytes/8 - 1)
		default:
			const skipped = 0x1e // an option for experiments, RFC 4727
			h[1], h[2], h[3] = byte(e.bytes/8-1), skipped, byte(e.bytes-4)
		}
		next, body = e.kind, append(h, body...)
	}
	return next, body
}

// frame is an IP packet or a fragment, with all else that a guest gives to its NIC.
type frame struct {
	from, to netip.Addr
	hops     byte
	headers  []extension // before the fragment header
	next     byte
	body     []byte

	fragment, more bool
	id             uint32
	offset         int

	lengthError int // the header claims so many more bytes
	padding     []byte
	vlanTags    int
	vnet        pump.VnetHeader // CsumStart counts from the start of the body
}

// plain returns the frame of an honest guest.
func (m message) plain() frame {
	return frame{from: m.from.Addr(), to: m.to.Addr(), hops: 64, next: m.proto, body: m.bytes()}
}

// ipHeader returns all bytes of the packet that come before the body.
func (f frame) ipHeader() []byte {
	var more uint16
	if f.more {
		more = 1
	}
	if f.to.Is6() {
		next, rest := f.next, []byte(nil)
		if f.fragment {
			next, rest = unix.IPPROTO_FRAGMENT, be.AppendUint32(be.AppendUint16([]byte{next, 0}, uint16(f.offset)|more), f.id)
		}
		next, rest = chain(f.headers, next, rest)
		length := max(len(rest)+len(f.body)+f.lengthError, 0)
		return slices.Concat([]byte{0x60, 0, 0, 0, byte(length >> 8), byte(length), next, f.hops}, f.from.AsSlice(), f.to.AsSlice(), rest)
	}
	h := slices.Concat(make([]byte, 12), f.from.AsSlice(), f.to.AsSlice())
	for _, e := range f.headers {
		h = append(h, slices.Repeat([]byte{1}, min(e.bytes, 60-len(h)))...) // no operation
	}
	h[0], h[8], h[9] = 0x40|byte(len(h)/4), f.hops, f.next
	be.PutUint16(h[2:], uint16(max(len(h)+len(f.body)+f.lengthError, 0)))
	be.PutUint16(h[4:], uint16(f.id))
	be.PutUint16(h[6:], uint16(f.offset/8)|more<<13)
	be.PutUint16(h[10:], ^sum(h))
	return h
}

func (f frame) etherType() uint16 {
	if f.to.Is6() {
		return unix.ETH_P_IPV6
	}
	return unix.ETH_P_IP
}

// bytes begins with the virtio-net header. Without MAC addresses there is no Ethernet header.
func (f frame) bytes(macs []byte) []byte {
	var head []byte
	if macs != nil {
		head = be.AppendUint16(slices.Concat(macs, slices.Repeat([]byte{0x81, 0, 0, 0}, f.vlanTags)), f.etherType())
	}
	head = append(head, f.ipHeader()...)
	if f.vnet.Flags&pump.VnetNeedsCsum != 0 {
		f.vnet.CsumStart += uint16(len(head))
	}
	return slices.Concat(f.vnet.Append(nil), head, f.body, f.padding)
}

// parse reads a server's packet. For all but TCP and UDP it returns the zero message.
func parse(ip []byte) (m message) {
	var to netip.Addr
	var b []byte
	switch {
	case len(ip) >= 28 && ip[0] == 0x45:
		m.proto, to, b = ip[9], netip.AddrFrom4([4]byte(ip[16:])), ip[20:]
	case len(ip) >= 48 && ip[0]>>4 == 6:
		m.proto, to, b = ip[6], netip.AddrFrom16([16]byte(ip[24:])), ip[40:]
	}
	switch {
	case m.proto == udp:
		m.data = b[8:]
	case m.proto == tcp && len(b) >= 20:
		m.numbers, m.flags, m.data = numbers{be.Uint32(b[4:]), be.Uint32(b[8:])}, b[13], b[min(int(b[12]>>4)*4, len(b)):]
	default:
		return message{}
	}
	m.from, m.to = netip.AddrPortFrom(netip.Addr{}, be.Uint16(b)), netip.AddrPortFrom(to, be.Uint16(b[2:]))
	return m
}
