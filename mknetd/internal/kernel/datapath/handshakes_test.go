package datapath

import (
	"crypto/tls"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
	"mknet/tests/lab/sites"
)

// A connection that was opened in advance keeps its handshake for as long as it lives.
func TestEndedHandshakesFreeTheirShare(t *testing.T) {
	l := newDomainLab(t)
	l.apply(documents(t, "sg all {egress: [{}, {to: [{domain: a.test}], protocol: tls}]}\nat all {securityGroupRefs: [{name: all}], endpoints: [{name: ep0}]}"))
	pin, _ := filepath.Glob(l.d.cfg.Dir + "/*/" + handshakesMap)
	m, err := ebpf.LoadPinnedMap(pin[0], nil)
	l.must(err)
	defer m.Close()
	now, err := monotonic()
	l.must(err)
	const living, ended, peer = 1, 2, "203.0.113.1"
	l.out(peer, protoTCP, tcp(living, 443, ackFlag))
	self := bpf.Address(l.eps[0].Address)
	key := func(port uint16) bpf.ProgramFlowId {
		return bpf.ProgramFlowId{Saddr: self, Daddr: bpf.Address(netip.MustParseAddr(peer)), Sport: bpf.Port(port), Dport: bpf.Port(443), Proto: protoTCP, Hook: uint8(policy.Egress)}
	}
	for _, port := range []uint16{living, ended} {
		l.must(m.Put(key(port), handshake{Used: uint32(now >> 30)}))
	}
	for i, later := range []time.Duration{10 * time.Second, 10 * time.Minute, 2 * time.Hour} {
		_, err := l.d.Policy().collectAt(now + uint64(later))
		l.must(err)
		var charged int64
		_, err = lookup(l.d.pins.Held("policy_shares"), bpf.ProgramPayer{Addr: self, Way: handshakes}, &charged)
		l.must(err)
		if kept := m.Lookup(key(living), new(handshake)) == nil; charged != int64(2-i) || kept != (i < 2) {
			t.Errorf("after %v the endpoint pays for %d handshakes, want %d; the living one is kept: %v", later, charged, 2-i, kept)
		}
	}
}

// A SYN cookie lets a stream begin up to three bytes late. No record may begin there, but an honest
// hello may have any length.
func TestNoRecordInsideTheFirstHeader(t *testing.T) {
	r, hello := newHelloReader(t), sites.Hello("a.test", tls.X25519)
	starts := map[string]int{
		"\x16\x03\x16\x03\x01\x01\x00\x02\xfd":     0,
		"\x16\x03\x01\x16\x03\x01\x00\xff\x01":     0,
		"\x16\x03\x01\x15\x02\x01\x00\x02\x01":     0, // an alert with a version that Go takes
		"\x16\x03\x01\x16\x05\x01\x00\x16\x01\x00": 0, // a hello
	}
	for length := 0x1400; length < 0x1800; length++ {
		starts[string(sites.Padded(hello, 5+length-len(hello)-4)[:300])] = 1
	}
	for start, want := range starts {
		if passed, _ := r.read(t, []helloSegment{{0, []byte(start)}}); len(passed) != want {
			t.Errorf("%x: %d segments pass, want %d", start, len(passed), want)
		}
	}
}
