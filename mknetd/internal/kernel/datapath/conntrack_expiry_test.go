package datapath

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

// A flow with only a SYN expires early, but an established one stays.
func TestHalfOpenExpires(t *testing.T) { inEachFamily(t, testHalfOpenExpires) }

func testHalfOpenExpires(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	l.play(protoTCP, []step{
		{"SYN", true, segment(1, 80, synFlag, 1, 0, 100, 0), true, 2},
		{"SYN-ACK", false, segment(80, 1, synFlag|ackFlag, 9, 2, 100, 0), true, 2},
		{"SYN of another", true, segment(2, 80, synFlag, 1, 0, 100, 0), true, 4},
		{"its SYN-ACK", false, segment(80, 2, synFlag|ackFlag, 9, 2, 100, 0), true, 4},
		{"its ACK", true, segment(2, 80, ackFlag, 2, 10, 100, 0), true, 4},
	})
	l.age(int64(31 * time.Second))
	l.play(protoTCP, []step{
		{"SYN-ACK of the half-open one", false, segment(80, 1, synFlag|ackFlag, 9, 2, 100, 0), false, 2},
		{"data of the established one", false, segment(80, 2, ackFlag, 10, 2, 100, 5), true, 2},
	})
	l.age(int64(30 * time.Second))
	c, err := l.d.Policy().Collect()
	if err != nil || c.Expired != 2 || c.Entries != 4 {
		t.Errorf("collected %+v, %v; want 2 of 4 expired", c, err)
	}
}

// Each protocol has the lifetime in mknetd/internal/kernel/datapath/POLICY.md.
func TestTimeouts(t *testing.T) {
	l := clientLab(t)
	for _, c := range []struct {
		name        string
		proto       uint8
		there, back []byte
		ttl         time.Duration
	}{
		{"UDP without an answer", protoUDP, udp(5, 53), udp(53, 5), 30 * time.Second},
		{"ICMP", protoICMP, icmp(8, 0, 1<<16), icmp(0, 0, 1<<16), 30 * time.Second},
		{"GRE", protoGRE, make([]byte, 8), make([]byte, 8), 2 * time.Minute},
		{"TCP in the middle", protoTCP, segment(5, 80, ackFlag, 1, 1, 9, 0), segment(80, 5, ackFlag, 1, 1, 9, 0), time.Hour},
		{"TCP closing", protoTCP, segment(5, 80, ackFlag|finFlag, 1, 1, 9, 0), segment(80, 5, ackFlag, 1, 1, 9, 0), time.Minute},
	} {
		for _, late := range []bool{false, true} {
			const margin = 2 * time.Second
			age := c.ttl - margin
			if late {
				age = c.ttl + time.Second
			}
			netlab.Eventually(t, patience, func() (err error) {
				l.forget()
				begin := time.Now()
				if !l.out(peerAddr, c.proto, c.there) {
					t.Fatalf("%s: dropped", c.name)
				}
				l.age(int64(age))
				if got := l.in(peerAddr, c.proto, c.back); got == late {
					err = fmt.Errorf("%s after %s: passes %t", c.name, age, got)
				} else if !late { // both directions were renewed
					l.age(int64(age))
					if !l.out(peerAddr, c.proto, c.there) || !l.in(peerAddr, c.proto, c.back) {
						err = fmt.Errorf("%s: was not refreshed", c.name)
					}
				}
				if err != nil && time.Since(begin) < margin/2 { // else real time may have used up the margin
					t.Fatal(err)
				}
				return err
			})
		}
	}
}

// One endpoint opens more flows than its hard limit. Its neighbour still works.
func TestFloodOfOneEndpoint(t *testing.T) {
	inEachFamily(t, testFloodOfOneEndpoint)
}

func testFloodOfOneEndpoint(t *testing.T, cfg Config) {
	const flowShare = 4096
	l := newPolicyLab(t, Config{Flows: 2 * flowShare, Limit: flowShare, IPv6: cfg.IPv6}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, "sg g {}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep*}]}"))
	const flows = flowShare + 1000
	for i := range uint16(flows) {
		if !l.out(peerAddr, protoUDP, udp(i, 53)) {
			t.Fatalf("flow %d is allowed, but dropped", i)
		}
	}
	peer := netip.MustParseAddr(peerAddr)
	for i := range uint16(100) {
		out := l.pass(policy.Egress, 1, ipv4{src: l.eps[1].Address, dst: peer, proto: protoUDP, payload: udp(i, 53)})
		in := l.pass(policy.Ingress, 1, ipv4{src: peer, dst: l.eps[1].Address, proto: protoUDP, payload: udp(53, i)})
		if !out || !in {
			t.Fatalf("flow %d of the neighbour: sent %t, answered %t", i, out, in)
		}
	}
	if want := uint64(flows - flowShare/2); l.reasons(nil)[policy.FlowLimit] != want {
		t.Errorf("want %d flows beyond the limit; counted %v", want, l.reasons(nil))
	}
	if l.in(peerAddr, protoUDP, udp(53, flows-1)) {
		t.Error("an answer beyond the limit passes, although no rule allows it")
	}
	if !l.in(peerAddr, protoUDP, udp(53, 1)) {
		t.Error("an admitted flow of the endpoint at its limit stopped")
	}
	c, err := l.d.Policy().Collect()
	if err != nil || !slices.Equal(c.Limited, []netip.Addr{l.eps[0].Address}) {
		t.Errorf("at their limit: %v, %v", c.Limited, err)
	}
	l.age(int64(time.Hour))
	if c, err = l.d.Policy().Collect(); err != nil {
		t.Fatal(err)
	}
	if len(c.Limited) != 0 || !l.out(peerAddr, protoUDP, udp(1, 53)) || !l.in(peerAddr, protoUDP, udp(53, 1)) {
		t.Errorf("its flows have ended, and a new one gets no answer; at their limit: %v", c.Limited)
	}
}

// The collector runs all the time while a flow is about to expire. No packet may be
// dropped.
func TestCollectorSparesTheLiving(t *testing.T) {
	l := newPolicyLab(t, Config{Flows: 256}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20") // small, so a pass is quick
	l.apply(documents(t, clientOnly))
	p := l.d.Policy()
	l.out(peerAddr, protoUDP, udp(5, 53))
	l.in(peerAddr, protoUDP, udp(53, 5)) // an answered flow lives for a minute
	// The entry has 20 s left, enough for a busy machine. But the collector's clock is
	// ahead, so that it sees only 50 ms.
	const left = 20 * time.Second
	for i := range 1000 {
		l.age(int64(time.Minute - left))
		var seen uint64
		if err := p.eachFlow(func(_ flowKey, v bpf.ProgramCt) error { seen = v.Seen; return nil }); err != nil {
			t.Fatal(err)
		}
		if _, err := p.collectAt(seen + uint64(time.Minute+flowMargin-50*time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if !l.in(peerAddr, protoUDP, udp(53, 5)) {
			t.Fatalf("pass %d: a reply within its time is dropped", i)
		}
	}
	// If a program renews an entry after the collector has read it, the collector puts
	// it back.
	var k flowKey
	var v bpf.ProgramCt
	if err := p.eachFlow(func(key flowKey, value bpf.ProgramCt) error { k, v = key, value; return nil }); err != nil {
		t.Fatal(err)
	}
	v.Seen -= uint64(time.Hour)
	if taken, err := p.take(k, v); taken || err != nil {
		t.Errorf("take: %t, %v", taken, err)
	}
	if err := l.d.pins.Held("policy_conntrack").Lookup(k.raw(), &v); err != nil {
		t.Errorf("it is gone: %v", err)
	}
}
