package datapath

import (
	"encoding/binary"
	"net/netip"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

func TestCookiesHaveShares(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10", "10.9.0.14")
	l.apply(documents(t, "sg all {egress: [{to: [{domain: a.test}], protocol: tls}]}\n"+
		"at all {securityGroupRefs: [{name: all}], endpoints: [{name: ep0}, {name: ep1}]}"))
	const busy, neighbour = 0, 1
	seq := uint32(32)
	port := uint16(443)
	passing := func(ep, synACKs int) (passed int) {
		for range synACKs {
			seq += 64 // the next entry
			segment := tcp(port, 2000, synFlag|ackFlag)
			binary.BigEndian.PutUint64(segment[4:], uint64(seq)<<32)
			packet := ipv4{src: netip.MustParseAddr(peerAddr), dst: l.eps[ep].Address, proto: protoTCP, payload: segment}
			if l.onLink(policy.Ingress, ep, frame{ip: &packet}, skb{}) == retNext {
				passed++
			}
		}
		return passed
	}
	begin, err := monotonic()
	netlab.Must(t, err)
	collect := func(at uint64) {
		_, err := l.d.Policy().collectAt(at)
		netlab.Must(t, err)
	}

	// The busy endpoint has opened 2,000 connections a second for three minutes.
	const earlier, share = 366_000, 367_001
	m, err := l.d.Policy().openTLSMap(cookiesMap)
	netlab.Must(t, err)
	defer m.Close()
	tick := uint32(begin >> 30)
	for i := range uint32(earlier) {
		entry := cookieEntry{Bits: 1, Until: tick + 120, Payer: bpf.Address(l.eps[busy].Address)}
		netlab.Must(t, m.Put(&cookieKey{Block: 1<<20 + i, PeriodEnd: tick}, &entry))
	}
	collect(begin)
	// Their region takes an entry too, and one more if a period ends.
	if got := passing(busy, 2000); got >= share-earlier || got < share-earlier-2 {
		t.Errorf("the busy endpoint gets %d more SYN-ACKs, want %d", got, share-earlier-1)
	}
	if got := passing(neighbour, 2000); got != 2000 {
		t.Errorf("its neighbour gets %d of 2000 SYN-ACKs", got)
	}
	// The last gap needs a new entry for another server, so its cookies cannot stall the first one's clients.
	seq -= 64
	port++
	if passing(busy, 1) != 0 {
		t.Error("two servers share an entry")
	}
	collect(begin + uint64(2*time.Minute))
	if passing(busy, 1) != 0 {
		t.Error("mknetd has removed cookies that a server may still take")
	}
	collect(begin + uint64(140*time.Second))
	if got := passing(busy, 2000); got != 2000 {
		t.Errorf("after its cookies have expired, the busy endpoint gets %d of 2000 SYN-ACKs", got)
	}
}
