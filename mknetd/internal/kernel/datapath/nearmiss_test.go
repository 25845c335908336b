package datapath

import (
	"bytes"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/endpoint"
	"mknet/tests/lab/suite"
)

// TestNearMisses gives the programs packets that differ from an allowed one by a bit, a letter or a moment.
// Its parts share one load of the programs, which takes most of the time.
func TestNearMisses(t *testing.T) {
	suite.Quick(t)
	l := &domainLab{policyLab: newPolicyLab(t, Config{IPv6: true}, endpoint.Veth, "10.9.0.10", "10.9.0.20")}
	child := withFamily(pod("172.30.0.2", 1500), l.d.cfg)
	child.Mode = endpoint.Multikernel
	child.HostLink = child.Generation.HostLink()
	addLink(t, child)
	l.must(l.d.Ensure(child))
	l.add(child)
	var err error
	l.maps, err = l.d.Learned()
	l.must(err)
	both := []endpoint.Family{endpoint.IPv4, endpoint.IPv6}
	for _, part := range []struct {
		name     string
		test     func(*domainLab)
		families []endpoint.Family
	}{
		{"Sources", nearSources, both},
		{"ARP", nearARP, both[:1]},
		{"Destinations", nearDestinations, both},
		{"Discovery", nearDiscovery, both[1:]},
		{"Gateway", nearGateway, both},
		{"Rules", nearRules, both},
		{"Replies", nearReplies, both},
		{"Errors", nearErrors, both},
		{"Lengths", nearLengths, both},
		{"Fragments", nearFragments, both},
		{"FlowLifetimes", nearFlowLifetimes, both},
		{"FlowShares", nearFlowShares, both[:1]},
		{"ResolvedAddresses", nearResolvedAddresses, both},
		{"NameLifetimes", nearNameLifetimes, both},
		{"ServerNames", nearServerNames, both},
		{"SharedAddresses", nearSharedAddresses, both},
		{"HandshakeShares", nearHandshakeShares, both[:1]},
		{"CookieShares", nearCookieShares, both[:1]},
		{"Options", nearOptions, both[:1]},
		{"HeldPackets", nearHeldPackets, both[1:]},
		{"ClearedPackets", nearClearedPackets, both},
		{"Networks", nearNetworks, both},
	} {
		for _, family := range part.families {
			t.Run(part.name+"/"+family.String(), func(t *testing.T) {
				l.t = t
				l.six = family == endpoint.IPv6
				l.apply(nil)
				l.forget()
				part.test(l)
			})
		}
	}
}

const nearChild = 2 // its index among the endpoints

var nearPeer = netip.MustParseAddr("203.0.113.7")

// flips returns a copy of the data for each bit of a field, with only that bit changed.
func flips(data []byte, at, size int) (all [][]byte) {
	for bit := range 8 * size {
		other := slices.Clone(data)
		other[at+bit/8] ^= 0x80 >> (bit % 8)
		all = append(all, other)
	}
	return all
}

// wantExact wants a test to be true for the data, and false after a change of any bit in one field.
func wantExact(t testing.TB, field string, test func([]byte) bool, data []byte, at, size int) {
	t.Helper()
	if !test(data) {
		t.Fatalf("%s: the right value fails in %x", field, data)
	}
	var ignored []int
	for bit, other := range flips(data, at, size) {
		if test(other) {
			ignored = append(ignored, bit)
		}
	}
	if ignored != nil {
		t.Errorf("%s: the bits %v do not count", field, ignored)
	}
}

// wantExactAddress is wantExact for an address.
func wantExactAddress(t testing.TB, field string, test func(netip.Addr) bool, a netip.Addr) {
	t.Helper()
	wantExact(t, field, func(b []byte) bool {
		other, _ := netip.AddrFromSlice(b)
		return test(other)
	}, a.AsSlice(), 0, a.BitLen()/8)
}

// wantBytes wants a test to be true for exactly these values, which are in ascending order.
func wantBytes(t testing.TB, what string, test func(byte) bool, want ...byte) {
	t.Helper()
	var got []byte
	for value := range 256 {
		if test(byte(value)) {
			got = append(got, byte(value))
		}
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// between returns a frame in the family of the addresses. In IPv6, protoICMP stands for ICMPv6.
func between(src, dst netip.Addr, proto uint8, payload []byte) frame {
	if src.Is4() {
		return frame{raw: ipv4{src: src, dst: dst, proto: proto, payload: payload}.bytes()}
	}
	if proto == protoICMP {
		proto = unix.IPPROTO_ICMPV6
	}
	return frame{typ: unix.ETH_P_IPV6, raw: packet6(src, dst, proto, payload)}
}

// addressOf returns the address of an endpoint in the lab's family.
func (l *domainLab) addressOf(i int) netip.Addr { return l.onWire(l.eps[i].Address) }

// sends reports whether the host stack passes a packet of endpoint 0.
func (l *domainLab) sends(to netip.Addr, proto uint8, payload []byte) bool {
	return l.handTo("host_egress", between(l.addressOf(0), to, proto, payload), skb{Ingress: l.index[0]}) == 0
}

// receives reports whether the host stack forwards a packet to endpoint 0.
func (l *domainLab) receives(from netip.Addr, proto uint8, payload []byte) bool {
	return l.handTo("host_ingress", between(from, l.addressOf(0), proto, payload), skb{Ingress: l.index[1]}) == 0
}

// opens reports whether a SYN from a new port passes.
func (l *domainLab) opens(to netip.Addr, port uint16) bool {
	l.port++
	return l.sends(to, protoTCP, tcp(l.port, port, synFlag))
}

// atOneTick returns the result of a probe during which the programs' clock has kept its tick of 2^30 ns.
// So a busy machine cannot change the result.
func (l *domainLab) atOneTick(probe func(now learned.Tick) bool) bool {
	tick := func() learned.Tick {
		var ts unix.Timespec
		l.must(unix.ClockGettime(unix.CLOCK_MONOTONIC_COARSE, &ts))
		return learned.Tick(ts.Nano() >> 30)
	}
	for range 100 {
		now := tick()
		result := probe(now)
		if tick() == now {
			return result
		}
	}
	l.t.Fatal("no probe fits into one tick")
	return false
}
