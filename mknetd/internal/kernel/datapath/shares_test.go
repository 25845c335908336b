package datapath

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

const smallTable = 8192

// sharesLab has two clients that accept only replies.
func sharesLab(t *testing.T) *policyLab {
	l := newPolicyLab(t, Config{Flows: smallTable}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, "sg g {}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep*}]}"))
	return l
}

// connect opens a TCP connection of endpoint i, and returns true if the reply passes.
func (l *policyLab) connect(i int, port uint16) bool {
	l.pass(policy.Egress, i, ipv4{src: l.eps[i].Address, dst: netip.MustParseAddr(peerAddr), proto: protoTCP, payload: tcp(port, 80, synFlag)})
	return l.serverSpeaks(i, port)
}

func (l *policyLab) serverSpeaks(i int, port uint16) bool {
	return l.pass(policy.Ingress, i, ipv4{src: netip.MustParseAddr(peerAddr), dst: l.eps[i].Address, proto: protoTCP, payload: tcp(80, port, ackFlag)})
}

func (l *policyLab) collect() Collected {
	l.t.Helper()
	c, err := l.d.Policy().Collect()
	if err != nil {
		l.t.Fatal(err)
	}
	return c
}

// queries makes many more exchanges than both maps hold. Each reply is 100 queries late.
func (l *policyLab) queries() {
	l.t.Helper()
	for i := range uint16(3 * smallTable) {
		if !l.out(peerAddr, protoUDP, udp(i, 53)) || i >= 100 && !l.in(peerAddr, protoUDP, udp(53, i-100)) {
			l.t.Fatalf("query %d is lost: %v", i, l.reasons(nil))
		}
	}
}

func TestFinishedExchangesMakeRoom(t *testing.T) {
	l := sharesLab(t)
	l.connect(0, 1)
	l.queries()
	if !l.serverSpeaks(0, 1) {
		t.Error("queries pushed out an idle connection")
	}
	if l.in(peerAddr, protoUDP, udp(53, 60000)) {
		t.Error("a reply without a query passes")
	}
	if c := l.collect(); len(c.Limited) > 0 || c.Overflow == 0 {
		t.Errorf("collected %+v, want an overflow and no endpoint at its limit", c)
	}

	const last = 3*smallTable - 1
	reply := bpf.ProgramCtKey{
		Saddr: bpf.Address(netip.MustParseAddr(peerAddr)), Daddr: bpf.Address(l.eps[0].Address),
		Sport: bpf.Port(53), Dport: bpf.Port(last), Proto: protoUDP, Hook: uint8(policy.Ingress),
	}
	if err := l.d.pins.Held("policy_overflow").Delete(reply); err != nil {
		t.Fatal(err)
	}
	if !l.out(peerAddr, protoUDP, udp(last, 53)) || !l.in(peerAddr, protoUDP, udp(53, last)) {
		t.Error("a flow that lost one of its entries gets no reply")
	}
	l.apply(documents(t, "sg g {egressDefault: deny}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep*}]}"))
	if l.in(peerAddr, protoUDP, udp(53, last)) {
		t.Error("a flow beyond the share goes on without its rule")
	}
	l.apply(nil)
	if l.collect(); l.flows() != 0 {
		t.Errorf("%d entries of endpoints without rules stay", l.flows())
	}
}

// An endpoint uses the free table, and gives back its idle connections first.
func TestFloodGivesWayToANeighbour(t *testing.T) {
	l := sharesLab(t)
	l.connect(1, 0)
	for port := range uint16(smallTable) {
		if !l.connect(0, port) {
			t.Fatalf("connection %d gets no reply", port)
		}
	}
	l.age(int64(time.Hour))
	const active, neighbours = 7, 1500
	l.serverSpeaks(0, active)
	for port := uint16(1); port < neighbours; port++ {
		if port%300 == 1 {
			if c := l.collect(); !slices.Equal(c.Limited, []netip.Addr{l.eps[0].Address}) {
				t.Errorf("at their share: %v, want only the flood's endpoint", c.Limited)
			}
		}
		l.connect(1, port)
	}
	l.queries()
	for port := range uint16(neighbours) {
		if !l.serverSpeaks(1, port) {
			t.Fatalf("connection %d of the neighbour is forgotten", port)
		}
	}
	if !l.serverSpeaks(0, active) {
		t.Error("an active connection went before idle ones")
	}
}

func TestIdleTCPLivesAsInConntrack(t *testing.T) {
	l := sharesLab(t)
	const day = 24 * time.Hour
	idle := func(d time.Duration, want bool) {
		t.Helper()
		l.age(int64(d))
		l.collect()
		if got := l.serverSpeaks(0, 1); got != want {
			t.Errorf("after %s: passes %t, want %t", d, got, want)
		}
	}
	l.connect(0, 1)
	idle(5*day-time.Hour, true)
	idle(5*day+time.Second, false)
	netlab.Run(t, "sysctl", "-qw", "net.netfilter.nf_conntrack_tcp_timeout_established=864000")
	defer netlab.Run(t, "sysctl", "-qw", "net.netfilter.nf_conntrack_tcp_timeout_established=432000")
	l.out(peerAddr, protoTCP, tcp(1, 80, ackFlag)) // a connection from before the policy
	l.serverSpeaks(0, 1)
	idle(9*day, true)
}
