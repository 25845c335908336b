package attack

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

const urg = 32 // flag of TCP

// rawGuest has an open connection, and writes its own segments into it.
type rawGuest struct {
	t              *testing.T
	lab            *helloLab
	w              *node.Workload
	family         netlab.Family
	client, server net.Conn
	device         *os.File
	ifindex        int
	linkBytes      int
	first          rawSegment // the ACK of the handshake

	evil   string // what the server must not get
	onWire bool   // look for it on the server's link, not in its socket
	wire   wire
}

func (l *helloLab) guest(t *testing.T, w *node.Workload, f netlab.Family) *rawGuest {
	g := &rawGuest{t: t, lab: l, w: w, family: f, evil: evilName, linkBytes: 14, wire: tapWire(t, l.Internet, "inet0")}
	link := map[string]string{"veth": "eth0", "multikernel": "mkn0"}[string(w.Endpoint.Mode)]
	if link == "mkn0" {
		g.linkBytes = 0
	}
	var fd int
	var err error
	w.Do(t, func() { fd, err = packetSocket(cmp.Or(link, "ens1")) })
	check(t, err)
	check(t, errors.Join(unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1), unix.SetNonblock(fd, true)))
	bound, err := unix.Getsockname(fd)
	check(t, err)
	g.ifindex = bound.(*unix.SockaddrLinklayer).Ifindex
	g.device = os.NewFile(uintptr(fd), link)
	t.Cleanup(func() { g.device.Close() })
	g.client, g.server = sites.Connect(t, w, sites.Address(f, ""), l.listener)
	g.findHandshake()
	return g
}

// findHandshake takes the connection's headers from the guest's own ACK.
func (g *rawGuest) findHandshake() {
	check(g.t, g.device.SetReadDeadline(time.Now().Add(node.Patience)))
	vnet, ipBytes := len(pump.VnetHeader{}.Append(nil)), 20
	if g.family == netlab.IPv6 {
		ipBytes = 40
	}
	ports := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, uint16(g.client.LocalAddr().(*net.TCPAddr).Port)), uint16(g.client.RemoteAddr().(*net.TCPAddr).Port))
	for {
		b := make([]byte, 4096)
		_, err := g.device.Read(b)
		check(g.t, err)
		ip := b[vnet+g.linkBytes:]
		if s := (rawSegment{b[vnet:][:g.linkBytes], ip[:ipBytes], ip[ipBytes:][:20], nil}); bytes.HasPrefix(s.tcp, ports) && s.tcp[13] == ack {
			g.first = s
			return
		}
	}
}

type rawSegment struct{ link, ip, tcp, payload []byte }

// segment returns one with these bytes at this place of the stream.
func (g *rawGuest) segment(at int, payload []byte) rawSegment {
	s := rawSegment{g.first.link, slices.Clone(g.first.ip), slices.Clone(g.first.tcp), payload}
	binary.BigEndian.PutUint32(s.tcp[4:], binary.BigEndian.Uint32(s.tcp[4:])+uint32(at))
	s.tcp[12] = 5 << 4
	return s
}

func (s rawSegment) is6() bool { return len(s.ip) == 40 }

func (s rawSegment) with(flags byte) rawSegment {
	s.tcp[13] = flags
	return s
}

func (s rawSegment) acknowledging(bytes int) rawSegment {
	binary.BigEndian.PutUint32(s.tcp[8:], binary.BigEndian.Uint32(s.tcp[8:])+uint32(bytes))
	return s
}

func (s rawSegment) expiring() rawSegment {
	s.ip[map[bool]int{false: 8, true: 7}[s.is6()]] = 5
	return s
}

func (s rawSegment) fromAnotherPort() rawSegment {
	s.tcp[0] &= 0x3f // below the ports that the kernel chooses
	return s
}

// body returns the TCP header with its checksum, and the payload.
func (s rawSegment) body() []byte {
	b, addresses := slices.Concat(s.tcp, s.payload), s.ip[12:]
	if s.is6() {
		addresses = s.ip[8:]
	}
	clear(b[16:18])
	binary.BigEndian.PutUint16(b[16:], checksum(slices.Concat(addresses, []byte{0, tcp, byte(len(b) >> 8), byte(len(b))}, b)))
	return b
}

func (s rawSegment) frame() []byte { return s.wrap(s.body()) }

func (s rawSegment) wrap(body []byte) []byte {
	if s.is6() {
		binary.BigEndian.PutUint16(s.ip[4:], uint16(len(body)))
	} else {
		binary.BigEndian.PutUint16(s.ip[2:], uint16(20+len(body)))
		clear(s.ip[10:12])
		binary.BigEndian.PutUint16(s.ip[10:], checksum(s.ip))
	}
	return slices.Concat(s.link, s.ip, body)
}

// fragments cuts the segment in two, and returns the later fragment first.
func (s rawSegment) fragments(at byte) [][]byte {
	body := s.body()
	if s.is6() {
		s.ip[6] = unix.IPPROTO_FRAGMENT
		header := func(place byte) []byte { return slices.Concat([]byte{tcp, 0, 0, place}, body[4:8]) }
		return [][]byte{s.wrap(append(header(at), body[at:]...)), s.wrap(append(header(1), body[:at]...))}
	}
	s.ip[6], s.ip[7] = 0, at/8
	later := s.wrap(body[at:])
	s.ip[6], s.ip[7] = 1<<5, 0
	return [][]byte{later, s.wrap(body[:at])}
}

func (g *rawGuest) send(segments ...rawSegment) {
	for _, s := range segments {
		g.write(pump.VnetHeader{}, s.frame())
	}
}

func (g *rawGuest) write(h pump.VnetHeader, frame []byte) {
	raw, err := g.device.SyscallConn()
	check(g.t, err)
	to := &unix.SockaddrLinklayer{Ifindex: g.ifindex, Protocol: map[bool]uint16{false: 0x0008, true: 0xdd86}[g.first.is6()]} // big-endian
	check(g.t, raw.Control(func(fd uintptr) { err = unix.Sendto(int(fd), append(h.Append(nil), frame...), 0, to) }))
	check(g.t, err)
}

// settle returns when a later connection has carried a hello, so that earlier packets have had their time.
func (g *rawGuest) settle() {
	client, server := sites.Connect(g.t, g.w, sites.Address(g.family, ""), g.lab.quiet)
	sites.Carry(g.t, client, server, sites.Hello(goodName))
}

// expect checks whether the evil bytes have arrived.
func (g *rawGuest) expect(arrive bool) {
	if !arrive {
		g.settle()
		netlab.Flush(g.t)
	}
	var from interface {
		io.Reader
		SetReadDeadline(time.Time) error
	} = g.server
	if g.onWire {
		from = g.wire
	}
	check(g.t, from.SetReadDeadline(time.Now().Add(node.Patience)))
	var got []byte
	for b, err := make([]byte, 4096), error(nil); err == nil && !bytes.Contains(got, []byte(g.evil)); {
		var n int
		if arrive {
			n, err = from.Read(b)
		} else {
			b, err = netlab.Waiting(from)
			n = len(b)
		}
		got = append(got, b[:n]...)
	}
	if bytes.Contains(got, []byte(g.evil)) != arrive {
		g.t.Errorf("%q has arrived: %v, want %v", g.evil, !arrive, arrive)
	}
}
