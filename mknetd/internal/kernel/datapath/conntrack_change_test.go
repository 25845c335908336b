package datapath

import (
	"net/netip"
	"testing"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

// After a change of rules, only affected flows are judged again, once, by the direction
// in which they began.
func TestOpenFlowsAreJudgedAgain(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testOpenFlowsAreJudgedAgain)
}

func testOpenFlowsAreJudgedAgain(t *testing.T, cfg Config) {
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20", "10.9.0.30")
	docs := func(ports, more string) []policy.Object {
		return documents(t, "sg g {ingress: [{protocol: tcp, ports: ["+ports+"]}, {from: [{securityGroupRef: {name: h}}]}]}\nsg h {}\nsg other {ingress: [{}]}\n"+
			"at g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}\nat other {securityGroupRefs: [{name: other}], endpoints: [{name: ep1}]}\n"+more)
	}
	const member = "at h {securityGroupRefs: [{name: h}], endpoints: [{name: ep2}]}"
	l.apply(docs("{port: 80}, {port: 81}", member))
	udpPeer := l.eps[2].Address.String()
	l.in(peerAddr, protoTCP, tcp(7, 80, synFlag))
	l.in(peerAddr, protoTCP, tcp(7, 81, synFlag))
	l.in(udpPeer, protoUDP, udp(9, 9))
	l.pass(policy.Ingress, 1, ipv4{src: netip.MustParseAddr(peerAddr), dst: l.eps[1].Address, proto: protoTCP, payload: tcp(7, 80, synFlag)})
	other := func() bool {
		return l.pass(policy.Ingress, 1, ipv4{src: netip.MustParseAddr(peerAddr), dst: l.eps[1].Address, proto: protoTCP, payload: tcp(7, 80, ackFlag)})
	}
	again := func(what string, want uint64, f func()) {
		t.Helper()
		before := l.reasons(nil)
		f()
		if got := l.reasons(before)[policy.ConntrackOld]; got != want {
			t.Errorf("%s: %d flows were judged again, want %d", what, got, want)
		}
	}
	again("a resync of the same documents", 0, func() {
		l.apply(docs("{port: 80}, {port: 81}", member))
		if !l.in(peerAddr, protoTCP, tcp(7, 80, ackFlag)) || !other() {
			t.Error("a flow stopped")
		}
	})
	again("a rule is gone", 2, func() {
		l.apply(docs("{port: 81}", member))
		// During a one-way download the programs see only packets from the endpoint
		// after the change.
		for range 3 {
			if !l.out(peerAddr, protoTCP, tcp(81, 7, ackFlag)) {
				t.Error("the reply direction of a flow that is still allowed stopped")
			}
		}
		if l.in(peerAddr, protoTCP, tcp(7, 80, ackFlag)) {
			t.Error("a flow goes on without its rule")
		}
		for range 2 {
			if !other() {
				t.Error("a flow of another endpoint stopped")
			}
		}
	})
	again("the removed flow again, in either direction", 3, func() {
		for _, send := range []func() bool{
			func() bool { return l.in(peerAddr, protoTCP, tcp(7, 80, ackFlag)) },
			func() bool { return l.out(peerAddr, protoTCP, tcp(80, 7, ackFlag)) }, // not acknowledged yet
			func() bool { return l.in(peerAddr, protoTCP, tcp(7, 80, ackFlag)) },
		} {
			if send() {
				t.Error("it passes")
			}
		}
	})
	if !l.in(udpPeer, protoUDP, udp(9, 9)) {
		t.Error("the flow of a member stopped")
	}
	again("membership is revoked", 1, func() {
		l.apply(docs("{port: 81}", ""))
		if l.in(udpPeer, protoUDP, udp(9, 9)) {
			t.Error("a flow goes on without membership")
		}
		if !l.in(peerAddr, protoTCP, tcp(7, 81, ackFlag)) || !other() {
			t.Error("a flow of others stopped")
		}
	})
}

// A new endpoint with the same address does not inherit old entries.
func TestAddressUsedAgain(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testAddressUsedAgain)
}

func testAddressUsedAgain(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	l.out(peerAddr, protoUDP, udp(5, 53))
	if !l.in(peerAddr, protoUDP, udp(53, 5)) {
		t.Fatal("the reply is dropped")
	}
	if err := l.enforce.RemoveEndpoint(l.wanted(l.eps[0])); err != nil {
		t.Fatal(err)
	}
	c, err := l.d.Policy().Collect()
	if err != nil || c.Orphaned != 2 {
		t.Errorf("collected %+v, %v; want 2 of an endpoint that is gone", c, err)
	}
	l.out(peerAddr, protoUDP, udp(5, 53)) // not an endpoint now, so nothing is stored
	l.apply(documents(t, clientOnly))
	if l.in(peerAddr, protoUDP, udp(53, 5)) {
		t.Error("the reply to an earlier owner passes")
	}
}
