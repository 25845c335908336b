package datapath

import (
	"net/netip"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

func TestICMPByIdentifier(t *testing.T) { inEachFamily(t, testICMPByIdentifier) }

func testICMPByIdentifier(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	l.play(protoICMP, []step{
		{"reply without a request", false, icmp(0, 0, 7<<16), false, 0},
		{"request", true, icmp(8, 0, 7<<16|1), true, 2},
		{"reply", false, icmp(0, 0, 7<<16|1), true, 2},
		{"reply with another identifier", false, icmp(0, 0, 8<<16|1), false, 2},
		{"second request", true, icmp(8, 0, 8<<16|1), true, 4},
		{"its reply", false, icmp(0, 0, 8<<16|1), true, 4},
		{"a request of the other side with that identifier", false, icmp(8, 0, 7<<16), false, 4},
	})
}

func TestErrorsByQuotedFlow(t *testing.T) { inEachFamily(t, testErrorsByQuotedFlow) }

func testErrorsByQuotedFlow(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	router, self, peer := netip.MustParseAddr("5.5.5.5"), l.eps[0].Address, netip.MustParseAddr(peerAddr)
	quote := func(p ipv4) []byte { return p.bytes() }
	known := ipv4{src: self, dst: peer, proto: protoUDP, payload: udp(1000, 53)}
	if !l.pass(policy.Egress, 0, known) {
		t.Fatal("the flow's own packet is dropped")
	}
	l.out(peerAddr, protoICMP, icmp(8, 0, 7<<16))
	for _, c := range []struct {
		name string
		err  []byte
		want bool
	}{
		{"frag-needed that quotes it", icmp(3, 4, 1400, quote(known)...), true},
		{"time exceeded", icmp(11, 0, 0, quote(known)...), true},
		{"error about the echo", icmp(3, 1, 0, quote(ipv4{src: self, dst: peer, proto: protoICMP, payload: icmp(8, 0, 7<<16)})...), true},
		{"another port", icmp(3, 4, 1400, quote(ipv4{src: self, dst: peer, proto: protoUDP, payload: udp(1000, 54)})...), false},
		{"another source", icmp(3, 4, 1400, quote(ipv4{src: router, dst: peer, proto: protoUDP, payload: udp(1000, 53)})...), false},
		{"the other direction", icmp(3, 4, 1400, quote(ipv4{src: peer, dst: self, proto: protoUDP, payload: udp(53, 1000)})...), false},
		{"cut off", icmp(3, 4, 1400, quote(known)[:18]...), false},
		{"a quoted fragment", icmp(3, 4, 1400, quote(ipv4{src: self, dst: peer, proto: protoUDP, frag: 7, payload: udp(1000, 53)})...), false},
		{"redirect", icmp(5, 0, 0, quote(known)...), false},
	} {
		if got := l.run(policy.Ingress, 0, frame{ip: &ipv4{src: router, dst: self, proto: protoICMP, payload: c.err}}, skb{Ingress: l.index[1]}) != retDrop; got != c.want {
			t.Errorf("%s: passes %t, want %t", c.name, got, c.want)
		}
	}
}

// The node's own errors need no known flow, but one that the rules allow. Errors of
// routers about a known flow pass after a change of rules too, until a rule forbids it.
func TestErrorsFollowTheRules(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testErrorsFollowTheRules)
}

func testErrorsFollowTheRules(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	self, peer := l.eps[0].Address, netip.MustParseAddr(peerAddr)
	allow := func(ports string) {
		l.apply(documents(t, "sg g {egress: [{protocol: tcp, ports: ["+ports+"]}]}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"))
	}
	node, router := skb{}, skb{Ingress: l.index[1]}
	check := func(what string, from skb, port uint16, want bool) {
		t.Helper()
		quoted := ipv4{src: self, dst: peer, proto: protoTCP, payload: tcp(1000, port, synFlag)}
		for _, p := range []ipv4{
			{src: gatewayAddr, dst: self, proto: protoICMP, payload: icmp(3, 4, 1300, quoted.bytes()...)},
			{src: peer, dst: self, proto: protoTCP, payload: tcp(port, 1000, rstFlag)},
		} {
			if got := l.run(policy.Ingress, 0, frame{ip: &p}, from) != retDrop; got != want {
				t.Errorf("%s, protocol %d: passes %t, want %t", what, p.proto, got, want)
			}
		}
	}
	allow("{port: 80}")
	check("node, allowed first packet", node, 80, true)
	check("node, denied first packet", node, 81, false)
	check("router, unknown flow", router, 80, false)
	l.out(peerAddr, protoTCP, tcp(1000, 80, synFlag))
	allow("{port: 80}, {port: 82}")
	check("router, flow from before a change", router, 80, true)
	allow("{port: 82}")
	check("router, flow without its rule", router, 80, false)
	check("node, flow without its rule", node, 80, false)
}
