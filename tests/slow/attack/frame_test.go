package attack

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

const (
	tcp = unix.IPPROTO_TCP
	udp = unix.IPPROTO_UDP

	syn, rst, fin, ack = 2, 4, 1, 16 // flags of TCP
)

// packet is an IP packet, in the family of its source. An attack can set every field.
type packet struct {
	src, dst  netip.Addr
	proto     byte
	flags     byte // of TCP
	port      uint16
	id        uint16 // of a datagram's fragments
	fragment  uint16 // flags and offset
	options   []byte // in IPv6 an extension header, without its first two bytes
	routing   bool   // that header is a routing header
	payload   []byte
	transport []byte // in place of a header made from port and flags
}

func (p packet) bytes() []byte {
	body := append(p.transport, p.payload...)
	if p.transport == nil {
		body = make([]byte, map[byte]int{tcp: 20, udp: 8}[p.proto], 64)
		if len(body) > 0 {
			binary.BigEndian.PutUint16(body, 4000)
			binary.BigEndian.PutUint16(body[2:], p.port)
		}
		body = append(body, p.payload...)
		switch p.proto {
		case udp:
			binary.BigEndian.PutUint16(body[4:], uint16(len(body))) // no checksum, which is allowed
		case tcp:
			body[12], body[13] = 5<<4, p.flags
			binary.BigEndian.PutUint32(body[4:], ^binary.BigEndian.Uint32(body)) // see flood
			binary.BigEndian.PutUint16(body[16:], checksum(append(p.pseudoHeader(len(body)), body...)))
		}
	}
	if p.src.Is6() {
		return p.withIPv6(body)
	}
	h := make([]byte, 20, 20+len(p.options)+len(body))
	h[0], h[8], h[9] = 0x45+byte(len(p.options)/4), 64, p.proto
	binary.BigEndian.PutUint16(h[2:], uint16(cap(h)))
	binary.BigEndian.PutUint16(h[4:], p.id)
	binary.BigEndian.PutUint16(h[6:], p.fragment)
	copy(h[12:], p.src.AsSlice())
	copy(h[16:], p.dst.AsSlice())
	h = append(h, p.options...)
	binary.BigEndian.PutUint16(h[10:], checksum(h))
	return append(h, body...)
}

func (p packet) withIPv6(body []byte) []byte {
	next := p.proto
	if p.options != nil {
		h := make([]byte, (2+len(p.options)+7)&^7)
		h[0], h[1] = next, byte(len(h)/8-1)
		copy(h[2:], p.options)
		if next, body = unix.IPPROTO_DSTOPTS, append(h, body...); p.routing {
			next = unix.IPPROTO_ROUTING
		}
	}
	if p.fragment != 0 {
		h := binary.BigEndian.AppendUint16([]byte{next, 0}, p.fragment<<3|p.fragment>>13&1)
		next, body = unix.IPPROTO_FRAGMENT, append(binary.BigEndian.AppendUint32(h, uint32(p.id)), body...)
	}
	return slices.Concat([]byte{0x60, 0, 0, 0, byte(len(body) >> 8), byte(len(body)), next, 64}, p.src.AsSlice(), p.dst.AsSlice(), body)
}

// header returns the offset of the transport header.
func (p packet) header() uint16 {
	p.transport, p.payload = []byte{}, nil
	return uint16(len(p.bytes()))
}

// dissect reads a packet. Its transport has all behind the IP header, and only a source route
// counts as options.
func dissect(ip []byte) (p packet) {
	if ip[0]>>4 == 4 {
		p = packet{src: netip.AddrFrom4([4]byte(ip[12:])), dst: netip.AddrFrom4([4]byte(ip[16:])), proto: ip[9], fragment: binary.BigEndian.Uint16(ip[6:]), transport: ip[ip[0]&15*4:]}
		if options := ip[20 : ip[0]&15*4]; slices.Contains(options, 131) || slices.Contains(options, 137) {
			p.options = options
		}
		return p
	}
	p = packet{src: netip.AddrFrom16([16]byte(ip[8:])), dst: netip.AddrFrom16([16]byte(ip[24:])), proto: ip[6], transport: ip[40:]}
	for h := p.transport; len(h) >= 8 && len(h) >= 8+8*int(h[1]) && p.fragment == 0; h = p.transport {
		switch p.proto {
		case unix.IPPROTO_ROUTING:
			p.options = h[:8+8*int(h[1])]
		case unix.IPPROTO_FRAGMENT:
			p.fragment = binary.BigEndian.Uint16(h[2:]) >> 3
		case unix.IPPROTO_DSTOPTS:
		default:
			return p
		}
		p.proto, p.transport = h[0], h[8+8*int(h[1]):]
	}
	return p
}

// pseudoHeader returns what a checksum covers besides this many bytes of transport.
func (p packet) pseudoHeader(length int) []byte {
	return slices.Concat(p.src.AsSlice(), p.dst.AsSlice(), []byte{0, p.proto, byte(length >> 8), byte(length)})
}

// withICMP returns the packet with an ICMP message of its family. kind has type and code.
func (p packet) withICMP(kind [2]byte, rest uint32, payload []byte) packet {
	m := append(binary.BigEndian.AppendUint32([]byte{kind[0], kind[1], 0, 0}, rest), payload...)
	p.proto, p.transport, p.payload = unix.IPPROTO_ICMP, m, nil
	covered := m
	if p.src.Is6() {
		p.proto = unix.IPPROTO_ICMPV6
		covered = append(p.pseudoHeader(len(m)), m...)
	}
	binary.BigEndian.PutUint16(m[2:], checksum(covered))
	return p
}

// icmpKinds has types and codes of one family.
type icmpKinds struct {
	echo, unreachable, tooBig [2]byte
	others                    [][2]byte // errors
	steering                  [][2]byte // source quench and redirect, which no endpoint may send
}

var icmpOf = map[netlab.Family]icmpKinds{
	netlab.IPv4: {[2]byte{8}, [2]byte{3, 3}, [2]byte{3, 4}, [][2]byte{{3, 1}, {11}, {12}}, [][2]byte{{4}, {5, 1}}},
	netlab.IPv6: {[2]byte{128}, [2]byte{1, 4}, [2]byte{2}, [][2]byte{{1, 3}, {3}, {4}}, [][2]byte{{137}}},
}

func (k icmpKinds) errors() [][2]byte {
	return slices.Concat([][2]byte{k.unreachable, k.tooBig}, k.others, k.steering)
}

// checksum is the internet checksum of RFC 1071.
func checksum(b []byte) uint16 {
	var sum uint32
	for i, v := range b {
		sum += uint32(v) << (8 * (1 - i%2))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// ethernet adds an Ethernet header. A child's device needs none.
func (e end) ethernet(kind uint16, b []byte) []byte {
	if e.kind == "child" {
		return b
	}
	from, to := e.PodMAC(), e.Generation.HostMAC()
	return append(binary.BigEndian.AppendUint16(append(to[:], from[:]...), kind), b...)
}

// frame returns the packet as the endpoint's device sends it.
func (e end) frame(p packet) []byte {
	if p.src.Is6() {
		return e.ethernet(unix.ETH_P_IPV6, p.bytes())
	}
	return e.ethernet(unix.ETH_P_IP, p.bytes())
}

// packetSocket opens a socket for whole frames on a link.
func packetSocket(link string) (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	l, err := net.InterfaceByName(link)
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: l.Index, Protocol: 0x0300}) // ETH_P_ALL, big-endian
	}
	return fd, err
}

// inject sends frames unchanged.
func (e end) inject(t *testing.T, frames ...[]byte) {
	t.Helper()
	var err error
	e.Do(t, func() {
		var fd int
		if fd, err = packetSocket(e.link); err != nil {
			return
		}
		defer unix.Close(fd)
		for _, f := range frames {
			if _, err = unix.Write(fd, f); err != nil {
				return
			}
		}
	})
	if err != nil {
		t.Fatalf("send from the %s: %v", e.kind, err)
	}
}
