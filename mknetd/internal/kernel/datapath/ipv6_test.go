package datapath

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

// Frames that have no counterpart in IPv4.
func TestIPv6Frames(t *testing.T) {
	suite.Quick(t)
	b := newBench(t, Config{IPv6: true})
	plain := pod("10.9.0.40", 1500)
	addLink(t, plain)
	if err := b.d.Ensure(plain); err != nil {
		t.Fatal(err)
	}
	const icmp6, options, fragment = unix.IPPROTO_ICMPV6, unix.IPPROTO_DSTOPTS, unix.IPPROTO_FRAGMENT
	at := netip.MustParseAddr
	data, outside, local, nodes := udp(1, 2), twin(b.outside), at("fe80::2"), at("ff02::1:ff00:1")
	asks := func(target netip.Addr) []byte { return icmp(135, 0, 0, target.AsSlice()...) }
	chain := func(n int) []byte { return append(bytes.Repeat(extension(options), n-1), extension(protoUDP)...) }
	auth := func(next byte) []byte { return []byte{next, 2, 15: 0} }
	first := []byte{protoUDP, 0, 0, 1, 0, 0, 0, 1} // a fragment header
	for program, ep := range map[string]endpoint.Endpoint{"from_container": b.a, "from_child": b.child} {
		own, mac, host := ep.IPv6.Address, ep.PodMAC(), ep.Generation.HostMAC()
		for _, c := range []struct {
			name      string
			packet    []byte
			multicast bool // the frame's destination
			outcome   string
		}{
			{name: "solicitation", packet: packet6(own, nodes, icmp6, asks(outside), []byte{1, 1}, mac[:]), multicast: true, outcome: "arp"},
			{name: "solicitation from a link-local source", packet: packet6(local, outside, icmp6, asks(outside)), outcome: "arp"},
			{name: "solicitation in another's name", packet: packet6(b.b.IPv6.Address, nodes, icmp6, asks(outside)), outcome: "drop-address"},
			{name: "solicitation of its own address", packet: packet6(local, nodes, icmp6, asks(own)), outcome: "drop-other"},
			{name: "solicitation behind an extension", packet: packet6(own, outside, options, extension(icmp6), asks(outside)), outcome: "drop-other"},
			{name: "duplicate detection", packet: packet6(at("::"), nodes, icmp6, asks(local))},
			{name: "listener report", packet: packet6(local, at("ff02::16"), 0, extension(icmp6), icmp(143, 0, 0))},
			{name: "router advertisement", packet: packet6(local, at("ff02::1"), icmp6, icmp(134, 0, 0)), outcome: "drop-other"},
			{name: "router advertisement to a peer", packet: packet6(own, b.b.IPv6.Address, icmp6, icmp(134, 0, 0)), outcome: "drop-other"},
			{name: "to multicast", packet: packet6(own, at("ff0e::1"), protoUDP, data), outcome: "drop-other"},
			{name: "to a link-local address", packet: packet6(own, at("fe80::1"), protoUDP, data), outcome: "drop-other"},
			{name: "to a mapped address", packet: packet6(own, at("::ffff:198.51.100.1"), protoUDP, data), outcome: "drop-other"},
			{name: "to the resolver's aliases", packet: packet6(own, at("100::1"), protoUDP, data), outcome: "drop-other"},
			{name: "to NAT64", packet: packet6(own, at("64:ff9b::198.51.100.1"), protoUDP, data), outcome: "stack"},
			{name: "from a link-local source", packet: packet6(local, outside, protoUDP, data), outcome: "drop-address"},
			{name: "from a peer's address", packet: packet6(b.b.IPv6.Address, outside, protoUDP, data), outcome: "drop-address"},
			{name: "in a multicast frame", packet: packet6(own, outside, protoUDP, data), multicast: true, outcome: "drop-mac"},
			{name: "four extensions", packet: packet6(own, outside, options, chain(4), data), outcome: "stack"},
			{name: "five extensions", packet: packet6(own, outside, options, chain(5), data), outcome: "drop-header"},
			{name: "routing header", packet: packet6(own, outside, unix.IPPROTO_ROUTING, extension(protoUDP), data), outcome: "drop-header"},
			{name: "options before a fragment", packet: packet6(own, outside, options, extension(fragment), extension(protoUDP), data), outcome: "stack"},
			{name: "IPsec", packet: packet6(own, outside, unix.IPPROTO_AH, auth(protoUDP), data), outcome: "stack"},
			{name: "fragment behind IPsec", packet: packet6(own, outside, unix.IPPROTO_AH, auth(fragment), first, data), outcome: "drop-header"},
			{name: "fragment behind IPsec twice", packet: packet6(own, outside, unix.IPPROTO_AH, auth(unix.IPPROTO_AH), auth(fragment), first, data), outcome: "drop-header"},
			{name: "fragment", packet: packet6(own, outside, fragment, first, data), outcome: "stack"},
			{name: "empty fragment", packet: packet6(own, outside, fragment, []byte{protoUDP, 0, 0, 9, 0, 0, 0, 2}), outcome: "drop-fragment"},
			{name: "ICMP of IPv4", packet: packet6(own, outside, protoICMP, icmp(8, 0, 0)), outcome: "drop-header"},
		} {
			f := frame{src: mac, dst: host, typ: unix.ETH_P_IPV6, raw: c.packet}
			if c.multicast {
				f.dst = [6]byte{0x33, 0x33, 0xff, 0, 0, 1}
			}
			before := b.counters(t, ep.Address)
			ret, out, _ := b.run(t, program, f.bytes(), skb{IfIndex: indexOf(t, b.d, ep.HostLink)})
			got, _, _ := strings.Cut(counted(before, b.counters(t, ep.Address)), ":1 ")
			if got != c.outcome || (ret == retDrop) != (got != "arp" && got != "stack") {
				t.Errorf("%s, %s: returned %d and counted %q, want %q", program, c.name, int32(ret), got, c.outcome)
			}
			if got != "arp" {
				continue
			}
			reply := packet6(outside, netip.AddrFrom16([16]byte(c.packet[8:])), icmp6, []byte{136, 0, 0, 0, 0xe0, 0, 0, 0}, outside.AsSlice(), []byte{2, 1}, host[:])
			sum := checksum(slices.Concat(reply[8:], []byte{0, 32, 0, icmp6}))
			reply[42], reply[43] = byte(sum>>8), byte(sum)
			if want := (frame{src: host, dst: mac, typ: unix.ETH_P_IPV6, raw: reply}).bytes(); !bytes.Equal(out, want) {
				t.Errorf("%s, %s: answered\n%x, want\n%x", program, c.name, out, want)
			}
		}
	}
	for _, program := range []string{"from_container", "to_container"} {
		f := frame{src: plain.PodMAC(), dst: plain.Generation.HostMAC(), typ: unix.ETH_P_IPV6, raw: packet6(local, nodes, icmp6, asks(outside))}
		before := b.counters(t, plain.Address)
		ret, _, _ := b.run(t, program, f.bytes(), skb{IfIndex: indexOf(t, b.d, plain.HostLink)})
		if got := counted(before, b.counters(t, plain.Address)); ret != retDrop || got != "drop-other:1 " {
			t.Errorf("%s of a pod without IPv6: returned %d, counted %q", program, int32(ret), got)
		}
	}
}

// A flow opens the replies of exactly one address. The two families never share a flow.
func TestFlowsHaveWholeAddresses(t *testing.T) {
	suite.Quick(t)
	l := clientLabWith(t, Config{IPv6: true})
	self, peer := l.eps[0].IPv6.Address, twin(netip.MustParseAddr(peerAddr))
	replies := func(from netip.Addr) bool {
		return l.handTo("host_ingress", frame{typ: unix.ETH_P_IPV6, raw: packet6(from, self, protoUDP, udp(53, 5))}, skb{}) == 0
	}
	if !l.out(peerAddr, protoUDP, udp(5, 53)) || !replies(peer) {
		t.Fatal("an allowed exchange fails")
	}
	for bit := range 128 {
		other := peer.As16()
		other[bit/8] ^= 1 << (bit % 8)
		if from := netip.AddrFrom16(other); replies(from) {
			t.Errorf("%s may reply for %s", from, peer)
		}
	}
	var rows []string
	if err := DumpMap(l.d.cfg.Dir, "policy_conntrack6", func(r Row) error { rows = append(rows, r.String()); return nil }); err != nil || len(rows) != 2 || !strings.Contains(rows[0], "peer="+peer.String()) {
		t.Errorf("dump: %q, %v", rows, err)
	}

	sibling := ipv4{src: l.eps[0].Address, dst: l.eps[1].Address, proto: protoUDP, payload: udp(5, 53)}
	l.pass(policy.Egress, 0, sibling)
	l.six = false
	if l.in(peerAddr, protoUDP, udp(53, 5)) || l.in(sibling.dst.String(), protoUDP, udp(53, 5)) {
		t.Error("a flow of IPv6 has opened IPv4")
	}

	if err := l.d.Remove(l.eps[0]); err != nil {
		t.Fatal(err)
	}
	if found, err := lookup(l.d.objects.Endpoints6, self.As16(), new(uint32)); found || err != nil {
		t.Errorf("a removed endpoint stays in endpoints6: %v", err)
	}
}
