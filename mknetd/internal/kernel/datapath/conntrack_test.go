package datapath

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

const (
	finFlag = 0x01
	rstFlag = 0x04
)

// segment returns a TCP header with n bytes of data.
func segment(sport, dport uint16, flags uint8, seq, ack uint32, window uint16, n int) []byte {
	h := tcp(sport, dport, flags, make([]byte, n)...)
	binary.BigEndian.PutUint32(h[4:], seq)
	binary.BigEndian.PutUint32(h[8:], ack)
	binary.BigEndian.PutUint16(h[14:], window)
	return h
}

// clientOnly allows all connections from ep0, and none to it.
const clientOnly = "sg g {}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"

const peerAddr = "1.2.3.4"

func clientLab(t *testing.T) *policyLab { return clientLabWith(t, Config{}) }

func clientLabWith(t *testing.T, cfg Config) *policyLab {
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, clientOnly))
	return l
}

// step is a packet from or to endpoint 0, with the expected result.
type step struct {
	what string
	out  bool
	b    []byte
	want bool
	left int // number of entries afterwards
}

func (l *policyLab) play(proto uint8, steps []step) {
	l.t.Helper()
	for i, s := range steps {
		send := l.in
		if s.out {
			send = l.out
		}
		if got := send(peerAddr, proto, s.b); got != s.want {
			l.t.Errorf("step %d, %s: passes %t, want %t", i, s.what, got, s.want)
		}
		if got := l.flows(); got != s.left {
			l.t.Errorf("step %d, %s: %d entries, want %d", i, s.what, got, s.left)
		}
	}
}

func TestTCPConnection(t *testing.T) { inEachFamily(t, testTCPConnection) }

func testTCPConnection(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	const c, s, w = 1000, 5000, 64240
	up := func(flags uint8, seq, ack uint32, n int) []byte { return segment(40000, 80, flags, seq, ack, w, n) }
	down := func(flags uint8, seq, ack uint32, n int) []byte { return segment(80, 40000, flags, seq, ack, w, n) }
	open := []step{
		{"answer before the SYN", false, down(synFlag|ackFlag, s, c+1, 0), false, 0},
		{"SYN", true, up(synFlag, c, 0, 0), true, 2},
		{"SYN again", true, up(synFlag, c, 0, 0), true, 2},
		{"SYN of the other side", false, down(synFlag, s, 0, 0), false, 2},
		{"SYN-ACK", false, down(synFlag|ackFlag, s, c+1, 0), true, 2},
		{"ACK", true, up(ackFlag, c+1, s+1, 0), true, 2},
		{"data", true, up(ackFlag, c+1, s+1, 100), true, 2},
		{"data back", false, down(ackFlag, s+1, c+101, 1000), true, 2},
		{"another port", false, segment(80, 40001, ackFlag, s, c, w, 0), false, 2},
		{"SYN of the other side now", false, down(synFlag, s, 0, 0), false, 2},
	}
	closing := []step{
		{"FIN", true, up(ackFlag|finFlag, c+101, s+1001, 0), true, 2},
		{"the same FIN again", true, up(ackFlag|finFlag, c+101, s+1001, 0), true, 2},
		{"ACK of the FIN", false, down(ackFlag, s+1001, c+102, 0), true, 2},
		{"more data", false, down(ackFlag, s+1001, c+102, 500), true, 2},
		{"ACK of the data", true, up(ackFlag, c+102, s+1501, 0), true, 2},
		{"FIN back", false, down(ackFlag|finFlag, s+1501, c+102, 0), true, 2},
		{"an ACK that does not cover it", true, up(ackFlag, c+102, s+1501, 0), true, 2},
		{"the last ACK", true, up(ackFlag, c+102, s+1502, 0), true, 0},
		{"FIN back again", false, down(ackFlag|finFlag, s+1501, c+102, 0), false, 0},
	}
	l.play(protoTCP, append(open, closing...))
	for name, end := range map[string][]step{
		"resets": {
			{"RST far ahead", false, down(rstFlag, s+1001+1<<20, 0, 0), true, 2},
			{"RST behind", false, down(rstFlag, s, 0, 0), true, 2},
			{"the flow goes on", false, down(ackFlag, s+1001, c+101, 10), true, 2},
			{"RST in the window", false, down(rstFlag, s+1+10, 0, 0), true, 0},
			{"data after the RST", false, down(ackFlag, s+1001, c+101, 10), false, 0},
		},
		"own reset": {
			{"RST of the endpoint", true, up(rstFlag|ackFlag, c+101, s+1, 0), true, 0},
		},
		"ports used again": {
			{"FIN", true, up(ackFlag|finFlag, c+101, s+1001, 0), true, 2},
			{"SYN", true, up(synFlag, c+9000, 0, 0), true, 2},
			{"SYN-ACK", false, down(synFlag|ackFlag, s+9000, c+9001, 0), true, 2},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l.t = t
			l.forget()
			l.play(protoTCP, append(open[1:], end...))
		})
	}
	t.Run("refused", func(t *testing.T) {
		l.t = t
		l.forget()
		l.play(protoTCP, []step{
			{"SYN", true, up(synFlag, c, 0, 0), true, 2},
			{"RST that answers nothing", false, down(rstFlag|ackFlag, 0, c+7, 0), true, 2},
			{"RST", false, down(rstFlag|ackFlag, 0, c+1, 0), true, 0},
		})
	})
	// The window is scaled only if both SYNs have the option.
	for _, scaled := range []bool{true, false} {
		l.t = t
		l.forget()
		options := []byte{2, 4, 5, 180, 1, 3, 3, 10}
		withScale := func(h []byte, yes bool) []byte {
			if yes {
				h = append(h, options...)
				h[12] = 7 << 4
			}
			return h
		}
		far := uint32(s + 1 + 1<<20)
		left := 2
		if scaled {
			left = 0
		}
		l.play(protoTCP, []step{
			{"SYN", true, withScale(up(synFlag, c, 0, 0), true), true, 2},
			{"SYN-ACK", false, withScale(down(synFlag|ackFlag, s, c+1, 0), scaled), true, 2},
			{"ACK", true, up(ackFlag, c+1, s+1, 0), true, 2},
			{"RST in the scaled window", false, down(rstFlag, far, 0, 0), true, left},
		})
	}
}

// A RST outside the receiver's window does not end the flow, and neither does the
// collector.
func TestResetsOutOfTheWindow(t *testing.T) {
	l := clientLab(t)
	const c, s, w = 1000, 5000, 100
	reset := func(seq uint32) []byte { return segment(80, 7, rstFlag, seq, 0, 0, 0) }
	l.play(protoTCP, []step{
		{"SYN", true, segment(7, 80, synFlag, c, 0, w, 0), true, 2},
		{"SYN-ACK", false, segment(80, 7, synFlag|ackFlag, s, c+1, w, 0), true, 2},
		{"ACK", true, segment(7, 80, ackFlag, c+1, s+1, w, 0), true, 2},
		{"RST just behind the window", false, reset(s + 1 + w), true, 2},
		{"RST just before it", false, reset(s), true, 2},
		{"RST half the numbers away", false, reset(s + 1 + 1<<31), true, 2},
	})
	if got, err := l.d.Policy().Collect(); err != nil || got.Expired != 0 || got.Entries != 2 {
		t.Errorf("collected %+v, %v, want the flow's two entries left alone", got, err)
	}
	l.play(protoTCP, []step{
		{"data", false, segment(80, 7, ackFlag, s+1, c+1, w, 10), true, 2},
		{"data back", true, segment(7, 80, ackFlag, c+1, s+11, w, 10), true, 2},
		{"RST at the end of the window", false, reset(s + 11 + w - 1), true, 0},
	})
}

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
func TestErrorsFollowTheRules(t *testing.T) { inEachFamily(t, testErrorsFollowTheRules) }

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

// After a change of rules, only affected flows are judged again, once, by the direction
// in which they began.
func TestOpenFlowsAreJudgedAgain(t *testing.T) { inEachFamily(t, testOpenFlowsAreJudgedAgain) }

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
func TestAddressUsedAgain(t *testing.T) { inEachFamily(t, testAddressUsedAgain) }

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

// One endpoint opens more flows than its hard limit. Its neighbour still works.
func TestFloodOfOneEndpoint(t *testing.T) { inEachFamily(t, testFloodOfOneEndpoint) }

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
	if err := l.d.objects.PolicyConntrack.Lookup(k.raw(), &v); err != nil {
		t.Errorf("it is gone: %v", err)
	}
}

// Frames with a VLAN tag, or other than IPv4, are dropped only if the direction has
// rules.
func TestTaggedAndOddFrames(t *testing.T) {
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
func TestUnreadable(t *testing.T) { inEachFamily(t, testUnreadable) }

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
