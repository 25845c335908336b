package datapath

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

// Frames with a VLAN tag, or other than IPv4, are dropped only if the direction has
// rules.
func TestTaggedAndOddFrames(t *testing.T) {
	suite.Quick(t)
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	for docs, want := range map[string][2]bool{ // passes: egress, ingress
		"":         {true, true},
		clientOnly: {false, false},
		"acl a {ingress: [{priority: 1, action: allow}]}\nat a {networkACLRef: {name: a}, pools: [all]}": {true, false},
	} {
		l.apply(documents(t, docs))
		for i, d := range policy.Directions {
			before := l.reasons(nil)
			n := uint64(0)
			for name, f := range map[string]frame{
				"IPv6":    {typ: unix.ETH_P_IPV6, raw: make([]byte, 40)},
				"802.1Q":  {typ: unix.ETH_P_8021Q, raw: make([]byte, 40)},
				"802.1ad": {typ: unix.ETH_P_8021AD, raw: make([]byte, 40)},
				"LLDP":    {typ: 0x88cc, raw: make([]byte, 40)},
			} {
				if got := l.run(d, 0, f, skb{}) != retDrop; got != want[i] {
					t.Errorf("%q %s %s: passes %t, want %t", docs, d, name, got, want[i])
				}
				if !want[i] {
					n++
				}
			}
			if got := l.reasons(before)[policy.FrameDrop]; got != n {
				t.Errorf("%q %s: %d counted, want %d", docs, d, got, n)
			}
			if l.run(d, 0, frame{typ: unix.ETH_P_ARP, raw: arpPacket(1, [6]byte{}, l.eps[0].Address, [6]byte{}, gatewayAddr)}, skb{}) == retDrop {
				t.Errorf("%q %s: ARP is dropped", docs, d)
			}
		}
		if !l.out(peerAddr, protoUDP, udp(1, 2)) {
			t.Errorf("%q: IPv4 is dropped", docs)
		}
	}
}

// For a GSO packet the length in the IP header counts, not the length of its segments.
func TestPolicyOnGSO(t *testing.T) {
	suite.Quick(t)
	l := clientLab(t)
	p := ipv4{src: l.eps[0].Address, dst: netip.MustParseAddr(peerAddr), proto: protoTCP, payload: segment(5, 80, ackFlag, 1, 1, 9, 3000)}
	if l.run(policy.Egress, 0, frame{ip: &p}, skb{GSOSegs: 3, GSOSize: 1448}) == retDrop {
		t.Error("dropped")
	}
	if !l.in(peerAddr, protoTCP, segment(80, 5, ackFlag, 1, 3001, 9, 0)) {
		t.Error("its ACK is dropped")
	}
}

// Unreadable packets are dropped if the direction has rules.
func TestUnreadable(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testUnreadable)
}

func testUnreadable(t *testing.T, cfg Config) {
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	padded := func(proto uint8, b []byte) ipv4 { return ipv4{proto: proto, payload: b} }
	for docs, want := range map[string]bool{"": true, clientOnly: false} {
		l.apply(documents(t, docs))
		for name, p := range map[string]ipv4{
			"UDP of 3 bytes":           padded(protoUDP, []byte{0, 1, 0}),
			"TCP of 19 bytes":          padded(protoTCP, tcp(1, 2, synFlag)[:19]),
			"TCP of 4 words":           padded(protoTCP, append([]byte{0, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 4 << 4, 2}, make([]byte, 10)...)),
			"TCP with a header of 60":  padded(protoTCP, append([]byte{0, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 15 << 4, 2}, make([]byte, 10)...)),
			"ICMP of 7 bytes":          padded(protoICMP, icmp(8, 0, 1)[:7]),
			"SCTP of 8 bytes":          padded(protoSCTP, udp(1, 2)),
			"a fragment by itself":     {proto: protoUDP, frag: 100, id: 77, payload: make([]byte, 8)},
			"a header length of 16":    {proto: protoUDP, first: 0x44, payload: udp(1, 2)},
			"version 6":                {proto: protoUDP, first: 0x65, payload: udp(1, 2)},
			"a first fragment, tiny":   {proto: protoTCP, frag: 0x2000, id: 78, payload: make([]byte, 8)},
			"a fragment of ICMP alone": {proto: protoICMP, frag: 5, id: 79, payload: make([]byte, 8)},
		} {
			p.src, p.dst = l.eps[0].Address, netip.MustParseAddr(peerAddr)
			if got := l.pass(policy.Egress, 0, p); got != want {
				t.Errorf("%q egress, %s: passes %t, want %t", docs, name, got, want)
			}
			p.src, p.dst = p.dst, p.src
			if got := l.pass(policy.Ingress, 0, p); got != want {
				t.Errorf("%q ingress, %s: passes %t, want %t", docs, name, got, want)
			}
		}
	}
	// Do not read ports from the padding after a short packet.
	l.apply(documents(t, "acl a {ingress: [{priority: 1, action: allow, protocol: udp, ports: [{port: 53}]}]}\nat a {networkACLRef: {name: a}, pools: [all]}"))
	short := ipv4{src: netip.MustParseAddr(peerAddr), dst: l.eps[0].Address, proto: protoUDP}
	f := frame{typ: unix.ETH_P_IP, raw: append(short.bytes(), udp(1, 53)...)}
	if l.handTo("host_ingress", f, skb{}) == 0 {
		t.Error("a datagram passes, although its header is in the padding")
	}
}
