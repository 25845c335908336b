package datapath

import (
	"net/netip"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// An endpoint pays for fragments only while the host stores them. If it has used up its
// share, the datagrams of others still pass.
func TestFragmentShares(t *testing.T) {
	d := open(t, Config{})
	// The host collects fragments as soon as a rule uses connection tracking.
	netlab.Run(t, "iptables", "-A", "FORWARD", "-m", "conntrack", "--ctstate", "INVALID")
	t.Cleanup(func() { netlab.Run(t, "iptables", "-F", "FORWARD") })
	a, b, server := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500), startPod(t, d, 30, 1500)
	server.serve(t, 80)
	fromA := a.dial(t, "udp4", server.Address, 80)
	defer fromA.Close()
	charged := func(p *livePod) int64 {
		t.Helper()
		used, err := FragmentMemory(d.cfg.Dir, endpoint.IPv4)
		if err != nil {
			t.Fatal(err)
		}
		return used[p.Address]
	}
	for range 400 { // more than half of the host's memory for fragments
		echo(t, fromA, 60_000)
	}
	if a, s := charged(a), charged(server); max(a, s) > 4*LargestDatagram { // a busy host may lose a few
		t.Errorf("after complete datagrams, %d and %d bytes are charged", a, s)
	}

	datagram := udp(1000, 9, make([]byte, 2392)...)
	id := uint16(0)
	part := func(from, to int, more uint16) []byte {
		return a.frame(ipv4{dst: server.Address, proto: protoUDP, id: id, frag: more | uint16(from/8), payload: datagram[from:to]})
	}
	first, second, last := func() []byte { return part(0, 800, 0x2000) }, func() []byte { return part(800, 1600, 0x2000) }, func() []byte { return part(1600, 2400, 0) }
	for _, c := range []struct {
		name  string
		parts []func() []byte
		pays  bool
	}{
		{"in order", []func() []byte{first, second, last}, false},
		{"out of order", []func() []byte{last, first, second}, false},
		{"a gap", []func() []byte{first, last}, true},
		{"twice, and a gap", []func() []byte{first, first, last}, true},
		{"one again after the last", []func() []byte{first, second, last, second}, true},
		{"a gap, and a whole packet as long", []func() []byte{first, func() []byte { return part(0, 800, 0) }}, true},
	} {
		id++
		before := charged(a)
		var frames [][]byte
		for _, part := range c.parts {
			frames = append(frames, part())
		}
		a.inject(t, frames...)
		echo(t, fromA, 1) // packets of one sender keep their order
		if pays := charged(a) > before; pays != c.pays {
			t.Errorf("%s: charged %t, want %t", c.name, pays, c.pays)
		}
	}

	var incomplete [][]byte
	for id = 100; id < 20_100; id++ { // the host's memory has room for 14,563
		incomplete = append(incomplete, first())
	}
	a.inject(t, incomplete...)
	if a.counters(t)[DropFragment].Packets == 0 {
		t.Error("a pod can send any number of incomplete datagrams")
	}
	fromB := b.dial(t, "udp4", server.Address, 80)
	defer fromB.Close()
	for range 20 {
		echo(t, fromB, 60_000)
	}
}

// Later fragments have the ports of their datagram's first fragment, for 5 seconds.
func TestFragmentsHavePorts(t *testing.T) {
	suite.Quick(t)
	inEachFamily(t, testFragmentsHavePorts)
}

func testFragmentsHavePorts(t *testing.T, cfg Config) {
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, "acl a {ingress: [{priority: 1, action: allow, protocol: udp, ports: [{port: 53}]}, {priority: 2, action: allow, protocol: gre}]}\nat a {networkACLRef: {name: a}, pools: [all]}"))
	fragment := func(id, frag uint16, proto uint8, b []byte) bool {
		return l.pass(policy.Ingress, 0, ipv4{src: netip.MustParseAddr(peerAddr), dst: l.eps[0].Address, proto: proto, id: id, frag: frag, payload: b})
	}
	for _, s := range []struct {
		name     string
		id, frag uint16
		proto    uint8
		b        []byte
		want     bool
	}{
		{"second before first", 1, 0x2000 | 185, protoUDP, make([]byte, 80), false},
		{"first", 1, 0x2000, protoUDP, udp(9, 53, make([]byte, 72)...), true},
		{"third", 1, 370, protoUDP, make([]byte, 80), true},
		{"of another datagram", 2, 185, protoUDP, make([]byte, 80), false},
		{"of another protocol", 1, 185, protoTCP, make([]byte, 80), false},
		{"first that is denied", 3, 0x2000, protoUDP, udp(9, 54, make([]byte, 72)...), false},
		{"its second", 3, 185, protoUDP, make([]byte, 80), false},
		{"GRE needs no first", 4, 185, protoGRE, make([]byte, 80), true},
		{"the next datagram whole", 5, 0, protoUDP, udp(9, 53), true},
	} {
		if got := fragment(s.id, s.frag, s.proto, s.b); got != s.want {
			t.Errorf("%s: passes %t, want %t", s.name, got, s.want)
		}
	}
	fragment(6, 0x2000, protoUDP, udp(9, 53, make([]byte, 72)...))
	l.prolongFragments(time.Hour)    // on a busy machine, the flood takes longer than an entry lives
	for id := range uint16(20_000) { // more than the map can store
		l.pass(policy.Egress, 1, ipv4{src: l.eps[1].Address, dst: netip.MustParseAddr(peerAddr), proto: protoUDP, id: id, frag: 0x2000, payload: udp(9, 53)})
	}
	if !fragment(6, 185, protoUDP, make([]byte, 80)) {
		t.Error("first fragments of another sender have pushed out this one's")
	}
}

// prolongFragments lets the known first fragments live longer.
func (l *policyLab) prolongFragments(by time.Duration) {
	known := map[bpf.ProgramFragKey]bpf.ProgramFrag{}
	var key bpf.ProgramFragKey
	var entry bpf.ProgramFrag
	entries := l.d.objects.PolicyFragments.Iterate()
	for entries.Next(&key, &entry) {
		known[key] = entry
	}
	netlab.Must(l.t, entries.Err())
	for key, entry := range known {
		entry.Seen += uint64(by)
		netlab.Must(l.t, l.d.objects.PolicyFragments.Put(key, entry))
	}
}
