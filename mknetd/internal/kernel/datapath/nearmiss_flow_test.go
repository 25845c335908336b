package datapath

import (
	"net/netip"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/policy"
	"mknet/tests/lab/edges"
)

func nearRules(l *domainLab) {
	l.own(`{protocol: tcp, ports: [{port: 443}], to: [{cidr: 203.0.113.7/32}, {cidr: 172.16.0.0/12},
		{cidr: "2001:db8:f::203.0.113.7/128"}, {cidr: "3fff::/20"}, {cidr: "fd00:0:100::/40"},
		{cidr: "fd00::100:0:0:0/72"}, {cidr: "fd00::100:0/104"}]}`)
	ranges := []string{"172.16.0.0-172.31.255.255"}
	if l.six { // each ends in another word
		ranges = []string{
			"3fff::-3fff:fff:x", "fd00:0:100::-fd00:0:1ff:x",
			"fd00::100:0:0:0-fd00:0:0:0:1ff:x", "fd00::100:0-fd00::1ff:ffff",
		}
	}
	opens := func(a netip.Addr) bool { return l.opens(a, 443) }
	edges.Check(l.t, opens, ranges...)
	peer := l.onWire(nearPeer)
	wantExactAddress(l.t, "peer", opens, peer)
	syn := tcp(1, 443, synFlag)
	wantExact(l.t, "port", func(b []byte) bool { return l.sends(peer, protoTCP, b) }, syn, 2, 2)
	wantBytes(l.t, "protocols", func(proto byte) bool { return l.sends(peer, proto, syn) }, protoTCP)
}

func nearReplies(l *domainLab) {
	l.apply(documents(l.t, clientOnly))
	peer := l.onWire(nearPeer)
	for _, proto := range []uint8{protoTCP, protoUDP, protoSCTP} {
		l.forget()
		l.sends(peer, proto, tcp(1000, 80, ackFlag)) // all three begin with the ports
		reply := tcp(80, 1000, ackFlag)
		wantExactAddress(l.t, "peer", func(a netip.Addr) bool { return l.receives(a, proto, reply) }, peer)
		wantExact(l.t, "ports", func(b []byte) bool { return l.receives(peer, proto, b) }, reply, 0, 4)
		wantBytes(l.t, "protocols", func(other byte) bool { return l.receives(peer, other, reply) }, proto)
	}
	l.out(peerAddr, protoICMP, icmp(8, 0, 7<<16))
	replies := func(b []byte) bool { return l.in(peerAddr, protoICMP, b) }
	wantExact(l.t, "identifier of a ping", replies, icmp(0, 0, 7<<16), 4, 2)
}

func nearErrors(l *domainLab) {
	l.apply(documents(l.t, "sg g {ingress: [{protocol: udp}], egress: [{protocol: udp}]}\n"+
		"at g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"))
	peer := l.onWire(nearPeer)
	types := []byte{3, 11, 12} // RFC 792
	if l.six {
		types = []byte{1, 2, 3, 4} // RFC 4443
	}
	l.sends(peer, protoUDP, udp(1000, 80))
	sent := between(l.addressOf(0), peer, protoUDP, udp(1000, 80)).raw
	arrives := func(kind byte, quoted []byte) bool { return l.receives(peer, protoICMP, icmp(kind, 0, 0, quoted...)) }
	wantBytes(l.t, "types", func(kind byte) bool { return arrives(kind, sent) }, types...)
	size := 2*peer.BitLen()/8 + 4
	wantExact(l.t, "quoted flow", func(b []byte) bool { return arrives(3, b) }, sent, len(sent)-4-size, size)

	own := icmp(3, 0, 0, between(peer, l.addressOf(0), protoUDP, udp(80, 1000)).raw...)
	wantExactAddress(l.t, "receiver of an error", func(a netip.Addr) bool { return l.sends(a, protoICMP, own) }, peer)
}

func nearLengths(l *domainLab) {
	l.own("{protocol: all}")
	peer := l.onWire(nearPeer)
	header := tcp(1000, 80, synFlag, 1, 1, 1, 1, 1, 1, 1)
	for proto, least := range map[uint8]int{protoTCP: 20, protoUDP: 8, protoSCTP: 12, protoICMP: 8} {
		if !l.sends(peer, proto, header[:least]) || l.sends(peer, proto, header[:least-1]) {
			l.t.Errorf("the shortest header of protocol %d does not have %d bytes", proto, least)
		}
	}
	wantBytes(l.t, "words of a TCP header in 27 bytes", func(words byte) bool {
		header[12] = words << 4
		return words < 16 && l.sends(peer, protoTCP, header)
	}, 5, 6)
}

// wantLifetime wants a probe to pass one tick before the end of a lifetime, and to fail just after it.
func (l *domainLab) wantLifetime(what string, life time.Duration, passesAt func(age time.Duration) bool) {
	l.t.Helper()
	for age, want := range map[time.Duration]bool{life - 1<<30: true, life + 1: false} {
		if l.atOneTick(func(learned.Tick) bool { return passesAt(age) }) != want {
			l.t.Errorf("%s after %s: passes is %t, want %t", what, age, !want, want)
		}
	}
}

func nearFragments(l *domainLab) {
	l.own("{protocol: udp, ports: [{port: 80}]}")
	passes := func(id, offset uint16) bool {
		p := ipv4{src: l.eps[0].Address, dst: nearPeer, proto: protoUDP, id: id, frag: offset, payload: udp(1, 80)}
		return l.pass(policy.Egress, 0, p)
	}
	l.wantLifetime("a later fragment", 5*time.Second, func(age time.Duration) bool {
		passes(7, 0x2000)
		l.prolongFragments(-age)
		return passes(7, 1)
	})
	l.prolongFragments(time.Hour)
	for id := range uint16(1024) { // a sender has 256 places, so some share that of the first fragment
		if got := passes(id, 1); got != (id == 7) {
			l.t.Errorf("a later fragment of datagram %d: passes is %t", id, got)
		}
	}
}

func nearFlowLifetimes(l *domainLab) {
	l.apply(documents(l.t, clientOnly))
	for _, c := range []struct {
		name        string
		proto       uint8
		there, back []byte
		answered    bool
		life        time.Duration
	}{
		{"UDP", protoUDP, udp(5, 80), udp(80, 5), false, 30 * time.Second},
		{"answered UDP", protoUDP, udp(5, 80), udp(80, 5), true, time.Minute},
		{"ICMP", protoICMP, icmp(8, 0, 0), icmp(0, 0, 0), true, 30 * time.Second},
		{"GRE", protoGRE, make([]byte, 8), make([]byte, 8), true, 2 * time.Minute},
		{"a SYN", protoTCP, tcp(5, 80, synFlag), tcp(80, 5, synFlag|ackFlag), true, 30 * time.Second},
		{"a stray ACK", protoTCP, tcp(5, 80, ackFlag), tcp(80, 5, ackFlag), false, time.Hour},
		{"a FIN", protoTCP, tcp(5, 80, ackFlag|finFlag), tcp(80, 5, ackFlag), true, time.Minute},
	} {
		l.wantLifetime(c.name, c.life, func(age time.Duration) bool {
			l.forget()
			l.out(peerAddr, c.proto, c.there)
			if c.answered {
				l.in(peerAddr, c.proto, c.back)
			}
			l.age(int64(age))
			return l.in(peerAddr, c.proto, c.back)
		})
	}
}

// isCharged sets accounts of entries, and reports whether an action then gets more for one of them.
func (l *domainLab) isCharged(accounts map[bpf.ProgramPayer]int64, payer bpf.ProgramPayer, action func()) bool {
	shares := l.d.pins.Held("policy_shares")
	for key, used := range accounts {
		l.must(shares.Put(key, used))
	}
	action()
	var used int64
	l.must(shares.Lookup(payer, &used))
	for key := range accounts {
		l.must(shares.Delete(key))
	}
	return used > accounts[payer]
}

// The shares are those of POLICY.md.
func nearFlowShares(l *domainLab) {
	l.apply(documents(l.t, clientOnly))
	size := int64(l.d.pins.Entries("policy_conntrack"))
	for _, c := range []struct {
		proto      uint8
		all, share int64
	}{
		{protoTCP, size - 100, 800},
		{protoUDP, size / 2, size / 128},
		{protoUDP, size / 8, size / 8},
	} {
		payer := bpf.ProgramPayer{Addr: bpf.Address(l.eps[0].Address), Way: uint32(policy.Egress)}
		if c.proto == protoUDP {
			payer.Way |= uint32(bpf.ProgramPayerFlagDATAGRAMS)
		}
		for _, own := range []int64{c.share - 1, c.share} {
			l.port++
			send := func() { l.sends(nearPeer, c.proto, tcp(l.port, 80, synFlag)) }
			got := l.isCharged(map[bpf.ProgramPayer]int64{payer: own, {}: c.all}, payer, send)
			if got != (own < c.share) {
				l.t.Errorf("%+v: with %d entries, the endpoint gets more: %t", c, own, got)
			}
		}
	}
}
