package datapath

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// skb is the part of struct __sk_buff that BPF_PROG_TEST_RUN supports.
type skb struct {
	Len, PktType, Mark uint32
	_                  [6]uint32
	Ingress, IfIndex   uint32 // at 36
	_                  [30]uint32
	GSOSegs            uint32 // at 164
	_                  uint64
	GSOSize            uint32 // at 176
	_                  uint32
	_                  uint64
}

// Return values of programs.
const (
	retNext     = 0xffffffff // TC_ACT_UNSPEC
	retDrop     = 2
	retRedirect = 7
)

// bench has two pods (a, b), a shaped pod, a child, and a link without an entry. The
// links carry no traffic.
type bench struct {
	d                   *Datapath
	a, b, shaped, child endpoint.Endpoint
	ifA, ifB, ifBare    uint32
	gateway, outside    netip.Addr
}

func newBench(t *testing.T, cfg Config) *bench {
	t.Helper()
	b := &bench{
		d:       open(t, cfg),
		a:       withFamily(pod("10.9.0.10", 1500), cfg),
		b:       withFamily(pod("10.9.0.20", 1500), cfg),
		shaped:  withFamily(pod("10.9.0.30", 1500), cfg),
		child:   withFamily(pod("172.30.0.2", 1400), cfg),
		gateway: gatewayAddr,
		outside: netip.MustParseAddr("198.51.100.1"),
	}
	b.shaped.Bandwidth = &endpoint.Bandwidth{IngressRate: 1e6, IngressBurst: 1e5}
	b.child.Mode = endpoint.Multikernel
	b.child.HostLink = b.child.Generation.HostLink()
	for _, ep := range []endpoint.Endpoint{b.a, b.b, b.shaped, b.child} {
		addLink(t, ep)
		if err := b.d.Ensure(ep); err != nil {
			t.Fatal(err)
		}
	}
	addLink(t, endpoint.Endpoint{HostLink: "lxcbare"})
	b.ifA, b.ifB, b.ifBare = indexOf(t, b.d, b.a.HostLink), indexOf(t, b.d, b.b.HostLink), indexOf(t, b.d, "lxcbare")
	return b
}

// addLink makes a veth for the endpoint, because programs need its index.
func addLink(t testing.TB, ep endpoint.Endpoint) {
	t.Helper()
	netlab.Run(t, "ip", "link", "add", ep.HostLink, "address", mac(ep.Generation.HostMAC()), "type", "veth", "peer", "name", "p"+ep.HostLink[1:])
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", ep.HostLink) })
}

func indexOf(t *testing.T, d *Datapath, name string) uint32 {
	t.Helper()
	l, err := d.links.LinkByName(name)
	if err != nil {
		t.Fatalf("link %s: %v", name, err)
	}
	return uint32(l.Attrs().Index)
}

// run gives a frame to a program. It returns the result, the changed frame, and the
// mark.
func (b *bench) run(t *testing.T, program string, data []byte, in skb) (uint32, []byte, uint32) {
	t.Helper()
	var out skb
	buf := make([]byte, len(data)+64)
	o := ebpf.RunOptions{Data: data, DataOut: buf, Context: in, ContextOut: &out}
	p, _ := inFamily(b.d, false, program, data)
	ret, err := p.Run(&o)
	if err != nil {
		t.Fatalf("%s: %v", program, err)
	}
	return ret, o.DataOut, out.Mark
}

// fromA is a frame from pod a to its gateway's MAC address.
func (b *bench) fromA(ip ipv4) frame {
	if !ip.src.IsValid() {
		ip.src = b.a.Address
	}
	if !ip.dst.IsValid() {
		ip.dst = b.b.Address
	}
	return frame{src: b.a.Generation.PeerMAC(), dst: b.a.Generation.HostMAC(), ip: &ip}
}

// toB is a frame from the host stack to pod b.
func (b *bench) toB(ip ipv4) frame {
	if !ip.src.IsValid() {
		ip.src = b.a.Address
	}
	if !ip.dst.IsValid() {
		ip.dst = b.b.Address
	}
	return frame{src: b.b.Generation.HostMAC(), dst: b.b.Generation.PeerMAC(), ip: &ip}
}

func (b *bench) other(f frame, typ uint16, raw ...byte) frame {
	f.ip, f.typ, f.raw = nil, typ, raw
	return f
}

// counted returns the changed counters by outcome.
func counted(before, after Counters) string {
	var s string
	for i := range after {
		if n := after[i].Packets - before[i].Packets; n > 0 {
			s += fmt.Sprintf("%s:%d ", Outcome(i), n)
		}
	}
	return s
}

func (b *bench) counters(t *testing.T, addr netip.Addr) Counters {
	t.Helper()
	c, err := b.d.Counters(addr)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Paths of a flow.
const (
	byRedirect uint8 = 1
	byStack    uint8 = 2
)

func (b *bench) flowKey(k bpf.ProgramFlowKey) bpf.ProgramFlowKey {
	if b.d.HasIPv6() {
		k.Ipv6 = 1
	}
	return k
}

func (b *bench) path(t *testing.T, k bpf.ProgramFlowKey) (path uint8) {
	t.Helper()
	k = b.flowKey(k)
	for i, m := range []*ebpf.Map{b.d.pins.Held("flows"), b.d.pins.Held("delivered")} {
		var f bpf.ProgramFlow
		found, err := lookup(m, k, &f)
		if err != nil {
			t.Fatal(err)
		}
		if found {
			path += uint8(i + 1)
		}
	}
	return path
}

func (b *bench) setPath(t *testing.T, k bpf.ProgramFlowKey, path uint8, age uint32) {
	t.Helper()
	k = b.flowKey(k)
	var ts unix.Timespec
	// The programs read this clock, too. The precise one is up to 4 ms ahead of it.
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_COARSE, &ts); err != nil {
		t.Fatal(err)
	}
	flows := b.d.pins.Held("flows")
	delivered := b.d.pins.Held("delivered")
	if err := errors.Join(remove(flows, k), remove(delivered, k)); err != nil {
		t.Fatal(err)
	}
	v := bpf.ProgramFlow{Seen: uint32(ts.Nano()>>30) - age}
	if m := map[uint8]*ebpf.Map{byRedirect: flows, byStack: delivered}[path]; m != nil {
		if err := m.Put(k, v); err != nil {
			t.Fatal(err)
		}
	}
}

// TEST_RUN refuses packets larger than a page, and incomplete IPv4 headers. The live
// tests cover these, and non-linear packets.
func TestFromContainer(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testFromContainer)
}

func testFromContainer(t *testing.T, cfg Config) {
	b := newBench(t, cfg)
	mac := b.a.Generation.PeerMAC()
	stranger := [6]byte{2, 1, 1, 1, 1, 1}
	spoofed := b.fromA(ipv4{proto: unix.IPPROTO_UDP, payload: udp(1, 2)})
	spoofed.src = stranger
	misdirected := b.fromA(ipv4{proto: unix.IPPROTO_UDP, payload: udp(1, 2)})
	misdirected.dst = stranger
	syn, ack := tcp(1000, 80, synFlag), tcp(1000, 80, ackFlag)
	const tcpP, udpP, icmpP = unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_ICMP
	quote := func(p ipv4) []byte { return p.bytes() }
	header, loopback := 20, DropHeader
	if cfg.IPv6 {
		header, loopback = 40, DropOther
	}
	query := ipv4{src: b.b.Address, dst: b.a.Address, proto: udpP, payload: udp(53, 1000)}

	for _, c := range []struct {
		name    string
		frame   frame
		bare    bool // use the link without entry
		in      skb
		path    uint8 // path of the flow (tcp|udp) 1000 <-> 80 before the test
		age     uint32
		ret     uint32
		outcome Outcome
	}{
		{name: "SYN to a pod", frame: b.fromA(ipv4{proto: tcpP, payload: syn}), ret: retRedirect, outcome: Peer},
		{name: "middle of an unknown connection", frame: b.fromA(ipv4{proto: tcpP, payload: ack}), ret: retNext, outcome: Stack},
		{name: "middle of a redirected connection", frame: b.fromA(ipv4{proto: tcpP, payload: ack}), path: byRedirect, ret: retRedirect, outcome: Peer},
		{name: "middle of a delivered connection", frame: b.fromA(ipv4{proto: tcpP, payload: ack}), path: byStack, ret: retNext, outcome: Stack},
		{name: "SYN with the ports of a delivered connection", frame: b.fromA(ipv4{proto: tcpP, payload: syn}), path: byStack, ret: retNext, outcome: Stack},
		{name: "after a day of silence", frame: b.fromA(ipv4{proto: tcpP, payload: ack}), path: byRedirect, age: 80001, ret: retNext, outcome: Stack},
		{name: "after an hour of silence", frame: b.fromA(ipv4{proto: tcpP, payload: ack}), path: byRedirect, age: 3600, ret: retRedirect, outcome: Peer},
		{name: "SYN-ACK of an unknown connection", frame: b.fromA(ipv4{proto: tcpP, payload: tcp(1000, 80, synFlag|ackFlag)}), ret: retNext, outcome: Stack},
		{name: "UDP", frame: b.fromA(ipv4{proto: udpP, payload: udp(1000, 80)}), ret: retRedirect, outcome: Peer},
		{name: "UDP reply of a delivered flow", frame: b.fromA(ipv4{proto: udpP, payload: udp(1000, 80)}), path: byStack, ret: retNext, outcome: Stack},
		{name: "UDP after the memory of a delivered flow", frame: b.fromA(ipv4{proto: udpP, payload: udp(1000, 80)}), path: byStack, age: 701, ret: retRedirect, outcome: Peer},
		{name: "UDP header cut off", frame: b.fromA(ipv4{proto: udpP, payload: []byte{1, 2, 3}}), ret: retNext, outcome: Stack},
		{name: "echo request", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(8, 0, 7<<16)}), ret: retRedirect, outcome: Peer},
		{name: "echo reply without request", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(0, 0, 8<<16)}), ret: retNext, outcome: Stack},
		{name: "ICMP of an unknown type", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(99, 0, 0)}), ret: retNext, outcome: Stack},
		{name: "GRE", frame: b.fromA(ipv4{proto: unix.IPPROTO_GRE, payload: []byte{0, 0, 8, 0}}), ret: retRedirect, outcome: Peer},
		{name: "SCTP", frame: b.fromA(ipv4{proto: unix.IPPROTO_SCTP, payload: udp(1000, 80)}), ret: retRedirect, outcome: Peer},
		{name: "error quoting an unknown flow", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(3, 3, 0, quote(query)...)}), ret: retNext, outcome: Stack},
		{name: "error with its quote cut off", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(3, 3, 0, 1, 2, 3)}), ret: retNext, outcome: Stack},
		{name: "error quoting a delivered flow", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(3, 3, 0, quote(ipv4{src: b.b.Address, dst: b.a.Address, proto: udpP, payload: udp(80, 1000)})...)}), path: byStack, ret: retNext, outcome: Stack},
		{name: "error quoting a redirected flow", frame: b.fromA(ipv4{proto: icmpP, payload: icmp(3, 3, 0, quote(ipv4{src: b.b.Address, dst: b.a.Address, proto: udpP, payload: udp(80, 1000)})...)}), path: byRedirect, ret: retRedirect, outcome: Peer},
		{name: "to the outside", frame: b.fromA(ipv4{dst: b.outside, proto: udpP, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "to the gateway", frame: b.fromA(ipv4{dst: b.gateway, proto: udpP, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "to a shaped pod", frame: b.fromA(ipv4{dst: b.shaped.Address, proto: udpP, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "to a child", frame: b.fromA(ipv4{dst: b.child.Address, proto: udpP, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "to itself", frame: b.fromA(ipv4{dst: b.a.Address, proto: udpP, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "TTL 1", frame: b.fromA(ipv4{proto: udpP, ttl: 1, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "TTL 2", frame: b.fromA(ipv4{proto: udpP, ttl: 2, payload: udp(1, 2)}), ret: retRedirect, outcome: Peer},
		{name: "IP options", frame: b.fromA(ipv4{proto: udpP, options: []byte{7, 3, 4, 0}, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "first fragment", frame: b.fromA(ipv4{proto: udpP, frag: 0x2000, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "last fragment", frame: b.fromA(ipv4{proto: udpP, frag: 0x00b9, payload: udp(1, 2)}), ret: retNext, outcome: Stack},
		{name: "1500 bytes", frame: b.fromA(ipv4{proto: udpP, payload: udp(1, 2, make([]byte, 1492-header)...)}), ret: retRedirect, outcome: Peer},
		{name: "1501 bytes", frame: b.fromA(ipv4{proto: udpP, payload: udp(1, 2, make([]byte, 1493-header)...)}), ret: retNext, outcome: Stack},
		{name: "GSO", frame: b.fromA(ipv4{proto: tcpP, payload: tcp(1000, 80, ackFlag, make([]byte, 3000)...)}), in: skb{GSOSegs: 3, GSOSize: 1428}, path: byRedirect, ret: retRedirect, outcome: Peer},
		{name: "GSO of segments that fit exactly", frame: b.fromA(ipv4{proto: tcpP, payload: tcp(1000, 80, ackFlag, make([]byte, 3000)...)}), in: skb{GSOSegs: 3, GSOSize: uint32(1480 - header)}, path: byRedirect, ret: retRedirect, outcome: Peer},
		{name: "GSO of segments a byte too long", frame: b.fromA(ipv4{proto: tcpP, payload: tcp(1000, 80, ackFlag, make([]byte, 3000)...)}), in: skb{GSOSegs: 3, GSOSize: uint32(1481 - header)}, path: byRedirect, ret: retNext, outcome: Stack},
		{name: "another pod's source", frame: b.fromA(ipv4{src: b.b.Address, proto: udpP, payload: udp(1, 2)}), ret: retDrop, outcome: DropAddress},
		{name: "an unknown source", frame: b.fromA(ipv4{src: b.outside, proto: udpP, payload: udp(1, 2)}), ret: retDrop, outcome: DropAddress},
		{name: "the child's source", frame: b.fromA(ipv4{src: b.child.Address, proto: udpP, payload: udp(1, 2)}), ret: retDrop, outcome: DropAddress},
		{name: "another hardware source", frame: spoofed, ret: retDrop, outcome: DropMAC},
		{name: "to another station", frame: misdirected, ret: retNext, outcome: Stack},
		{name: "a link without endpoint", frame: b.fromA(ipv4{proto: udpP, payload: udp(1, 2)}), bare: true, ret: retDrop, outcome: DropUnknown},
		{name: "ARP on a link without endpoint", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, mac, b.a.Address, [6]byte{}, b.gateway)...), bare: true, ret: retDrop, outcome: DropUnknown},
		{name: "IPv6 on a link without endpoint", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_IPV6, make([]byte, 40)...), bare: true, ret: retDrop, outcome: DropUnknown},
		{name: "header length of 16", frame: b.fromA(ipv4{proto: udpP, first: 0x44, payload: udp(1, 2)}), ret: retDrop, outcome: DropHeader},
		{name: "version 6 as IPv4", frame: b.fromA(ipv4{proto: udpP, first: 0x65, payload: udp(1, 2)}), ret: retDrop, outcome: DropHeader},
		{name: "to the host's loopback", frame: b.fromA(ipv4{dst: netip.MustParseAddr("127.0.0.1"), proto: udpP, payload: udp(1, 2)}), ret: retDrop, outcome: loopback},
		{name: "IPv6", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_IPV6, make([]byte, 40)...), ret: retDrop, outcome: DropOther},
		{name: "LLDP", frame: b.other(b.fromA(ipv4{}), 0x88cc, make([]byte, 40)...), ret: retDrop, outcome: DropOther},
		{name: "802.1Q", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_8021Q, append([]byte{0, 5, 8, 0}, b.fromA(ipv4{}).ip.bytes()...)...), ret: retDrop, outcome: DropVLAN},
		{name: "802.1ad", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_8021AD, append([]byte{0, 5, 8, 0}, b.fromA(ipv4{}).ip.bytes()...)...), ret: retDrop, outcome: DropVLAN},
		{name: "ARP for the gateway", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, mac, b.a.Address, [6]byte{}, b.gateway)...), ret: retRedirect, outcome: ARP},
		{name: "ARP for another", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, mac, b.a.Address, [6]byte{}, b.b.Address)...), ret: retRedirect, outcome: ARP},
		{name: "ARP announcement", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, mac, b.a.Address, [6]byte{}, b.a.Address)...), ret: retNext, outcome: Stack},
		{name: "ARP answer", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(2, mac, b.a.Address, b.a.Generation.HostMAC(), b.gateway)...), ret: retNext, outcome: Stack},
		{name: "ARP probe", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, mac, netip.IPv4Unspecified(), [6]byte{}, b.a.Address)...), ret: retNext, outcome: Stack},
		{name: "ARP in another's name", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(2, mac, b.b.Address, b.a.Generation.HostMAC(), b.gateway)...), ret: retDrop, outcome: DropAddress},
		{name: "ARP with another's hardware address", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, stranger, b.a.Address, [6]byte{}, b.gateway)...), ret: retDrop, outcome: DropMAC},
		{name: "ARP cut off", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, arpPacket(1, mac, b.a.Address, [6]byte{}, b.gateway)[:20]...), ret: retDrop, outcome: DropHeader},
		{name: "ARP for IPv6", frame: b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, append([]byte{0, 1, 0x86, 0xdd}, make([]byte, 24)...)...), ret: retDrop, outcome: DropHeader},
	} {
		if cfg.IPv6 && c.frame.typ == unix.ETH_P_IPV6 {
			continue // about endpoints without IPv6; see TestIPv6Frames
		}
		t.Run(c.name, func(t *testing.T) {
			flows := []bpf.ProgramFlowKey{keyOf(tcpP, b.a.Address, b.b.Address, 1000, 80), keyOf(udpP, b.a.Address, b.b.Address, 1000, 80)}
			for _, k := range flows {
				b.setPath(t, k, c.path, c.age)
			}
			at := b.a.Address
			c.in.IfIndex = b.ifA
			if c.bare {
				c.in.IfIndex, at = b.ifBare, Unknown
			}
			before := b.counters(t, at)
			_, data := inFamily(b.d, cfg.IPv6, "", c.frame.bytes())
			ret, out, mark := b.run(t, "from_container", data, c.in)
			if ret != c.ret {
				t.Errorf("returned %d, want %d", int32(ret), int32(c.ret))
			}
			if got, want := counted(before, b.counters(t, at)), c.outcome.String()+":1 "; got != want {
				t.Errorf("counted %q, want %q", got, want)
			}
			switch c.outcome {
			case Peer:
				b.rewritten(t, data, out)
				if mark != 0 {
					t.Errorf("mark is %#x, want none", mark)
				}
			case ARP:
				asked := netip.AddrFrom4([4]byte(data[38:]))
				want := b.other(frame{src: b.a.Generation.HostMAC(), dst: mac}, unix.ETH_P_ARP, arpPacket(2, b.a.Generation.HostMAC(), asked, mac, b.a.Address)...)
				if !bytes.Equal(out, want.bytes()) {
					t.Errorf("answered\n%x, want\n%x", out, want.bytes())
				}
			default:
				if !bytes.Equal(out, data) {
					t.Errorf("changed the frame:\n%x to\n%x", data, out)
				}
			}
		})
	}
}

// rewritten checks a redirected frame: MAC addresses of b's link, TTL - 1, and a
// correct checksum. Nothing else may change.
func (b *bench) rewritten(t *testing.T, in, out []byte) {
	t.Helper()
	want := bytes.Clone(in)
	dst, src := b.b.Generation.PeerMAC(), b.b.Generation.HostMAC()
	copy(want, dst[:])
	copy(want[6:], src[:])
	if isIPv6(in) {
		want[21]--
	} else {
		want[22]--
		want[24], want[25] = 0, 0
		binary.BigEndian.PutUint16(want[24:], checksum(want[14:34]))
	}
	if !bytes.Equal(out, want) {
		t.Errorf("frame is\n%x, want\n%x", out[:34], want[:34])
	}
}

// The checksum is right for every TTL, also if the sum overflows.
func TestChecksumAfterTTL(t *testing.T) {
	b := newBench(t, Config{})
	for ttl := 2; ttl < 256; ttl++ {
		// The ID lets the checksum take many different values.
		f := b.fromA(ipv4{proto: unix.IPPROTO_UDP, ttl: uint8(ttl), id: uint16(ttl * 257), payload: udp(1, 2)}).bytes()
		_, out, _ := b.run(t, "from_container", f, skb{IfIndex: b.ifA})
		b.rewritten(t, f, out)
	}
	for _, sum := range []uint16{0xfeff, 0xfefe, 0xff00, 0xffff, 0x0000, 0x00ff} {
		p := ipv4{src: b.a.Address, dst: b.b.Address, proto: unix.IPPROTO_UDP, payload: udp(1, 2)}
		zero := ^binary.BigEndian.Uint16(p.bytes()[10:]) // the sum with ID 0
		p.id = foldSub(^sum, zero)
		f := b.fromA(p).bytes()
		_, out, _ := b.run(t, "from_container", f, skb{IfIndex: b.ifA})
		if got := checksum(out[14:34]); got != 0 {
			t.Errorf("checksum %#x before: wrong after", binary.BigEndian.Uint16(f[24:]))
		}
	}
}

// foldSub is a - b in ones' complement.
func foldSub(a, b uint16) uint16 {
	s := uint32(a) + uint32(^b)
	return uint16(s>>16 + s&0xffff)
}

// A pod opens more connections to another pod than the map can store. Replies of
// services still return through the host stack.
func TestFloodKeepsServices(t *testing.T) {
	b := newBench(t, Config{})
	service := keyOf(unix.IPPROTO_UDP, b.a.Address, b.b.Address, 1000, 80)
	b.setPath(t, service, byStack, 0)
	f := b.fromA(ipv4{proto: unix.IPPROTO_TCP, payload: tcp(0, 0, synFlag)}).bytes()
	for i := range uint32(200_000) {
		binary.BigEndian.PutUint32(f[34:], i)
		b.run(t, "from_container", f, skb{IfIndex: b.ifA})
	}
	if got := b.path(t, service); got != byStack {
		t.Errorf("after the flood the flow's path is %d, want %d", got, byStack)
	}
}

func TestToContainer(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testToContainer)
}

func testToContainer(t *testing.T, cfg Config) {
	b := newBench(t, cfg)
	const tcpP, udpP, icmpP = unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_ICMP
	for _, c := range []struct {
		name    string
		frame   frame
		mark    uint32
		bare    bool
		path    uint8 // path of the flow a:1000 -> b:80 before the test
		ret     uint32
		outcome string
		then    uint8 // path afterwards
	}{
		{name: "SYN", frame: b.toB(ipv4{proto: tcpP, payload: tcp(1000, 80, synFlag)}), ret: retNext, outcome: "delivered:1 ", then: byStack},
		{name: "middle of an unknown connection", frame: b.toB(ipv4{proto: tcpP, payload: tcp(1000, 80, ackFlag)}), ret: retNext, outcome: "delivered:1 ", then: byStack},
		{name: "stray of a redirected connection", frame: b.toB(ipv4{proto: tcpP, payload: tcp(1000, 80, ackFlag)}), path: byRedirect, ret: retNext, outcome: "delivered:1 ", then: byRedirect},
		{name: "new connection with the ports of a redirected one", frame: b.toB(ipv4{proto: tcpP, payload: tcp(1000, 80, synFlag)}), path: byRedirect, ret: retNext, outcome: "delivered:1 ", then: byStack},
		{name: "UDP", frame: b.toB(ipv4{proto: udpP, payload: udp(1000, 80)}), ret: retNext, outcome: "delivered:1 ", then: byStack},
		{name: "UDP of a redirected flow", frame: b.toB(ipv4{proto: udpP, payload: udp(1000, 80)}), path: byRedirect, ret: retNext, outcome: "delivered:1 ", then: byStack},
		{name: "first fragment", frame: b.toB(ipv4{proto: udpP, frag: 0x2000, payload: udp(1000, 80)}), ret: retNext, outcome: "delivered:1 ", then: byStack},
		{name: "later fragment", frame: b.toB(ipv4{proto: udpP, frag: 1, payload: udp(1000, 80)}), ret: retNext, outcome: "delivered:1 "},
		{name: "ICMP error", frame: b.toB(ipv4{proto: icmpP, payload: icmp(3, 3, 0, make([]byte, 28)...)}), ret: retNext, outcome: "delivered:1 "},
		{name: "from the outside", frame: b.toB(ipv4{src: b.outside, proto: udpP, payload: udp(1000, 80)}), ret: retNext, outcome: "delivered:1 "},
		{name: "for an address behind the pod", frame: b.toB(ipv4{dst: b.outside, proto: udpP, payload: udp(1000, 80)}), ret: retNext, outcome: "delivered:1 "},
		{name: "redirected by us", frame: b.toB(ipv4{proto: udpP, payload: udp(1000, 80)}), mark: 0x6d6b6e74, ret: retNext},
		{name: "header length of 16", frame: b.toB(ipv4{proto: udpP, first: 0x44, payload: udp(1, 2)}), ret: retDrop, outcome: "drop-header:1 "},
		{name: "IPv6", frame: b.other(b.toB(ipv4{}), unix.ETH_P_IPV6, make([]byte, 40)...), ret: retDrop, outcome: "drop-other:1 "},
		{name: "802.1Q", frame: b.other(b.toB(ipv4{}), unix.ETH_P_8021Q, make([]byte, 40)...), ret: retDrop, outcome: "drop-vlan:1 "},
		{name: "ARP", frame: b.other(b.toB(ipv4{}), unix.ETH_P_ARP, make([]byte, 28)...), ret: retNext},
		{name: "a link without endpoint", frame: b.toB(ipv4{proto: udpP, payload: udp(1000, 80)}), bare: true, ret: retDrop, outcome: "drop-unknown:1 "},
	} {
		if cfg.IPv6 && c.frame.typ == unix.ETH_P_IPV6 {
			continue // about endpoints without IPv6; see TestIPv6Frames
		}
		t.Run(c.name, func(t *testing.T) {
			keys := map[uint8]bpf.ProgramFlowKey{tcpP: keyOf(tcpP, b.a.Address, b.b.Address, 1000, 80), udpP: keyOf(udpP, b.a.Address, b.b.Address, 1000, 80)}
			for _, k := range keys {
				b.setPath(t, k, c.path, 0)
			}
			in, at := skb{IfIndex: b.ifB, Mark: c.mark}, b.b.Address
			if c.bare {
				in.IfIndex, at = b.ifBare, Unknown
			}
			before := b.counters(t, at)
			_, data := inFamily(b.d, cfg.IPv6, "", c.frame.bytes())
			ret, out, mark := b.run(t, "to_container", data, in)
			if ret != c.ret || mark != 0 {
				t.Errorf("returned %d with mark %#x, want %d and none", int32(ret), mark, int32(c.ret))
			}
			if got := counted(before, b.counters(t, at)); got != c.outcome {
				t.Errorf("counted %q, want %q", got, c.outcome)
			}
			if !bytes.Equal(out, data) {
				t.Errorf("changed the frame:\n%x to\n%x", data, out)
			}
			if c.frame.ip == nil || c.ret == retDrop {
				return
			}
			if got := b.path(t, keys[max(tcpP, c.frame.ip.proto)]); c.frame.ip.proto != icmpP && got != c.then {
				t.Errorf("the flow's path is %d, want %d", got, c.then)
			}
		})
	}
}

// A foreign mark stays, and our program does not confuse it with ours.
func TestForeignMarkStays(t *testing.T) {
	b := newBench(t, Config{})
	f := b.toB(ipv4{proto: unix.IPPROTO_UDP, payload: udp(1000, 80)}).bytes()
	before := b.counters(t, b.b.Address)
	ret, _, mark := b.run(t, "to_container", f, skb{IfIndex: b.ifB, Mark: 0x4000})
	if ret != retNext || mark != 0x4000 || counted(before, b.counters(t, b.b.Address)) != "delivered:1 " {
		t.Errorf("returned %d with mark %#x, want to be delivered with 0x4000", int32(ret), mark)
	}
}

// An ARP reply has our mark until the pod's to_container.
func TestRedirectMarks(t *testing.T) {
	b := newBench(t, Config{})
	request := arpPacket(1, b.a.Generation.PeerMAC(), b.a.Address, [6]byte{}, b.gateway)
	f := b.other(b.fromA(ipv4{}), unix.ETH_P_ARP, request...)
	before := b.counters(t, b.a.Address)
	ret, _, mark := b.run(t, "from_container", f.bytes(), skb{IfIndex: b.ifA})
	if got := counted(before, b.counters(t, b.a.Address)); ret != retRedirect || mark != 0x6d6b6e74 || got != "arp:1 " {
		t.Errorf("returned %d with mark %#x, counted %q, want one ARP request", int32(ret), mark, got)
	}
}

func TestPassOther(t *testing.T) {
	b := newBench(t, Config{PassOther: true})
	for _, c := range []struct {
		program string
		frame   frame
		ifIndex uint32
		at      netip.Addr
	}{
		{"from_container", b.other(b.fromA(ipv4{}), unix.ETH_P_IPV6, make([]byte, 40)...), b.ifA, b.a.Address},
		{"from_container", b.other(b.fromA(ipv4{}), unix.ETH_P_8021Q, make([]byte, 40)...), b.ifA, b.a.Address},
		{"to_container", b.other(b.toB(ipv4{}), unix.ETH_P_IPV6, make([]byte, 40)...), b.ifB, b.b.Address},
	} {
		before := b.counters(t, c.at)
		ret, _, _ := b.run(t, c.program, c.frame.bytes(), skb{IfIndex: c.ifIndex})
		if got := counted(before, b.counters(t, c.at)); ret != retNext || got != "other:1 " {
			t.Errorf("%s: returned %d, counted %q, want it passed as other", c.program, int32(ret), got)
		}
	}
}

// A child's programs let all packets pass without policy, and never redirect.
func TestChild(t *testing.T) {
	suite.Quick(t)
	b := newBench(t, Config{})
	index := indexOf(t, b.d, b.child.HostLink)
	for _, c := range []struct {
		program, outcome string
		frame            frame
	}{
		{"from_child", "stack:1 ", frame{ip: &ipv4{src: b.child.Address, dst: b.a.Address, proto: unix.IPPROTO_UDP, payload: udp(1, 2)}}},
		{"from_child", "stack:1 ", frame{typ: unix.ETH_P_IPV6, raw: make([]byte, 40)}},
		{"to_child", "delivered:1 ", frame{ip: &ipv4{src: b.a.Address, dst: b.child.Address, proto: unix.IPPROTO_UDP, payload: udp(1, 2)}}},
	} {
		before := b.counters(t, b.child.Address)
		ret, _, _ := b.run(t, c.program, c.frame.bytes(), skb{IfIndex: index})
		if got := counted(before, b.counters(t, b.child.Address)); ret != retNext || got != c.outcome {
			t.Errorf("%s: returned %d, counted %q, want %d and %q", c.program, int32(ret), got, -1, c.outcome)
		}
	}
}
