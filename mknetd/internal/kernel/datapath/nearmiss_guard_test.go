package datapath

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
	"mknet/tests/lab/edges"
)

// changeEntry changes what the programs know of endpoint 0, until the end of the test.
func (l *domainLab) changeEntry(change func(*bpf.ProgramEndpoint)) {
	key := bpf.Address(l.eps[0].Address)
	var before bpf.ProgramEndpoint
	l.must(l.d.objects.Endpoints.Lookup(key, &before))
	l.t.Cleanup(func() { l.must(l.d.objects.Endpoints.Put(key, before)) })
	after := before
	change(&after)
	l.must(l.d.objects.Endpoints.Put(key, after))
}

// An endpoint without access to the host sends only packets that the guard can hold.
func nearHeldPackets(l *domainLab) {
	l.changeEntry(func(e *bpf.ProgramEndpoint) { e.Flags |= flagGuarded | flagNoHost })
	edges.Check(l.t, func(a netip.Addr) bool {
		return l.onLink(policy.Egress, 0, between(l.addressOf(0), a, protoUDP, udp(1, 2)), skb{}) == retDrop
	}, "4000::-fbff:x")
}

// Without the mark of netfilter, only packets of an open flow arrive from outside.
func nearClearedPackets(l *domainLab) {
	l.changeEntry(func(e *bpf.ProgramEndpoint) { e.Flags |= flagGuarded })
	const uplink, cleared = 1, 0x6d6b0063
	peer := l.onWire(nearPeer)
	arrives := func(from netip.Addr, proto uint8, payload []byte, mark uint32) bool {
		f := between(from, l.addressOf(0), proto, payload)
		return l.onLink(policy.Ingress, 0, f, skb{Ingress: uplink, Mark: mark}) != retDrop
	}
	wantExact(l.t, "mark", func(b []byte) bool {
		return arrives(peer, protoTCP, tcp(1, 2, synFlag), binary.BigEndian.Uint32(b))
	}, binary.BigEndian.AppendUint32(nil, cleared), 0, 4)
	for flags := range byte(64) {
		opens := flags&synFlag != 0 && flags&ackFlag == 0
		if arrives(peer, protoTCP, tcp(1, 2, flags), 0) == opens {
			l.t.Errorf("a segment with the flags %#x arrives: want %t", flags, !opens)
		}
	}
	arrives(peer, protoUDP, udp(1, 2), cleared)
	wantExactAddress(l.t, "peer", func(a netip.Addr) bool { return arrives(a, protoUDP, udp(1, 2), 0) }, peer)
	wantExact(l.t, "ports", func(b []byte) bool { return arrives(peer, protoUDP, b, 0) }, udp(1, 2), 0, 4)
}

func nearNetworks(l *domainLab) {
	f := between(l.addressOf(1), l.addressOf(0), protoUDP, udp(3, 4))
	for way, passes := range map[string]func() bool{
		"redirect": func() bool { return l.onLink(policy.Egress, 1, f, skb{}) == retRedirect },
		"stack":    func() bool { return l.handTo("may_enter", f, skb{}) != 0 },
		"guard": func() bool {
			other := between(l.addressOf(1), l.addressOf(0), protoUDP, udp(5, 6)) // its flow will stay in the stack
			return l.onLink(policy.Ingress, 0, other, skb{Ingress: l.index[1]}) != retDrop
		},
	} {
		wantExact(l.t, "network, for the "+way, func(id []byte) bool {
			l.changeEntry(func(e *bpf.ProgramEndpoint) {
				e.Flags = flagIPv6 | flagGuarded
				e.Network = binary.BigEndian.Uint64(id)
			})
			return passes()
		}, make([]byte, 8), 0, 8)
	}
}

// A forbidden option counts in the first and in the last place of its header, but not inside another one.
func nearOptions(l *domainLab) {
	l.own("{to: [{domain: a.test}], protocol: tls}")
	l.resolve(0, nearPeer.String(), 0, time.Hour, "a.test")
	isDropped := func(ofIP, ofTCP []byte) bool {
		syn := tcp(1, 443, synFlag, ofTCP...)
		syn[12] = byte(len(syn)/4) << 4
		p := ipv4{src: l.addressOf(0), dst: nearPeer, proto: protoTCP, options: ofIP, payload: syn}
		return l.onLink(policy.Egress, 0, frame{ip: &p}, skb{}) == retDrop
	}
	for _, at := range []int{0, 38} {
		options := func(kind byte) []byte { return slices.Insert(bytes.Repeat([]byte{1}, 38), at, kind, 2) }
		wantBytes(l.t, "source routes (RFC 791)", func(kind byte) bool { return isDropped(options(kind), nil) }, 131, 137)
		wantBytes(l.t, "Multipath TCP (RFC 8684)", func(kind byte) bool { return isDropped(nil, options(kind)) }, 30)
	}
	if isDropped([]byte{7, 3, 131, 0}, []byte{3, 3, 30, 0}) {
		l.t.Error("the data of an option counts as an option")
	}
}
