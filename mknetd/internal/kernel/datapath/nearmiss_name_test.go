package datapath

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/policy"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// longestName has 253 letters.
var longestName = strings.Repeat(strings.Repeat("a", 63)+".", 3) + strings.Repeat("a", 61)

// misspelled returns a name with another letter in one place.
func misspelled(name string, at int) string { return name[:at] + "c" + name[at+1:] }

func nearResolvedAddresses(l *domainLab) {
	peer := l.onWire(nearPeer)
	l.own(fmt.Sprintf(`{to: [{domain: resolved.test}], protocol: tcp, ports: [{port: 1}]},
		{to: [{domain: fixed.test, address: "%s"}], protocol: tcp, ports: [{port: 2}]}`, peer))
	l.resolve(0, peer.String(), 0, time.Hour, "resolved.test")
	wantExactAddress(l.t, "resolved address", func(a netip.Addr) bool { return l.opens(a, 1) }, peer)
	wantExactAddress(l.t, "fixed address", func(a netip.Addr) bool {
		l.resolve(0, a.String(), 0, time.Hour, "fixed.test")
		return l.opens(a, 2)
	}, peer)

	for labels := 1; labels <= 14; labels++ { // each has another place among the hashes of a name
		suffix := strings.Repeat(".a", labels)
		l.own(`{to: [{domain: "*` + suffix + `"}]}`)
		for name, want := range map[string]bool{"x" + suffix: true, "x" + suffix[1:]: false, suffix[1:]: false} {
			l.resolve(0, peer.String(), 0, time.Hour, name)
			if l.opens(peer, 1) != want {
				l.t.Errorf("*%s opens %s: want %t", suffix, name, want)
			}
		}
	}
}

// Each name of an address has its own lifetime, and counts behind expired ones.
func nearNameLifetimes(l *domainLab) {
	l.own("{to: [{domain: a.test}]}")
	peer := l.onWire(nearPeer)
	key := learned.Key{Endpoint: Identity(l.eps[0].Generation), Address: peer.As16()}
	for slot := range learned.Slots {
		names := slices.Repeat([]string{"other.test"}, learned.Slots)
		names[slot] = "a.test"
		l.resolve(0, peer.String(), 0, -3*time.Second, names...)
		var entry learned.Entry
		l.must(l.maps.Learned.Lookup(&key, &entry))
		for late := range learned.Tick(2) {
			got := l.atOneTick(func(now learned.Tick) bool {
				entry.Names[slot].Expires = now - late
				l.must(l.maps.Learned.Put(&key, &entry))
				return l.opens(peer, 1)
			})
			if got != (late == 0) {
				l.t.Errorf("name %d, %d ticks after its last one: passes is %t", slot, late, got)
			}
		}
	}
}

// greets opens a connection of endpoint 0, and reports whether its link passes a hello with this server name.
func (l *domainLab) greets(server netip.Addr, name string) bool {
	l.t.Helper()
	if !l.opens(server, 443) {
		l.t.Fatalf("no connection to %s", server)
	}
	const first = 1 << 30 // sequence number of the server
	synAck := segment(443, l.port, synFlag|ackFlag, first, 1, 9000, 0)
	l.receives(server, protoTCP, synAck)
	if l.onLink(policy.Ingress, 0, between(server, l.addressOf(0), protoTCP, synAck), skb{}) == retDrop {
		l.t.Fatalf("no SYN-ACK from %s", server)
	}
	hello := append(segment(l.port, 443, ackFlag, 1, first+1, 9000, 0), helloWith(name)...)
	data := l.framed(0, between(l.addressOf(0), server, protoTCP, hello))
	o := ebpf.RunOptions{Data: data, DataOut: make([]byte, len(data)), Context: skb{IfIndex: l.index[0]}}
	verdict, err := l.d.names["from_container"].Run(&o)
	l.must(err)
	return verdict != retDrop && bytes.HasSuffix(o.DataOut, hello) // a refused one goes on as a RST
}

// helloWith returns a hello with any bytes as its server name.
func helloWith(name string) []byte {
	standIn := strings.Repeat("x", len(name))
	length := string([]byte{0, 0, byte(len(name))})
	return bytes.Replace(sites.Hello(standIn, tls.X25519), []byte(length+standIn), []byte(length+name), 1)
}

func nearServerNames(l *domainLab) {
	server := l.onWire(nearPeer)
	for _, name := range []string{"abc.test", longestName} {
		l.own("{to: [{domain: " + name + "}], protocol: tls, ports: [{port: 443}]}")
		l.resolve(0, server.String(), 0, time.Hour, name)
		for other, want := range map[string]bool{
			name: true, name + ".": true, strings.ToUpper(name): true,
			name + "a": false, name + "\x00": false, name[:len(name)-1]: false, name[1:]: false,
		} {
			if l.greets(server, other) != want {
				l.t.Errorf("%q passes for %s: want %t", other, name, want)
			}
		}
	}
	for at := range len(longestName) {
		if l.greets(server, misspelled(longestName, at)) {
			l.t.Fatalf("letter %d of a server name does not count", at)
		}
	}
}

// A server name passes only at an address to which the endpoint has resolved it.
func nearSharedAddresses(l *domainLab) {
	l.own(`{to: [{domain: first.test}], protocol: tls, ports: [{port: 443}]}, {to: [{domain: "*"}], protocol: tls}`)
	server := l.onWire(nearPeer)
	for slot := range learned.Slots {
		names := slices.Repeat([]string{"first.test"}, learned.Slots)
		names[slot] = "a.test"
		l.resolve(0, server.String(), 0, time.Hour, names...)
		if !l.greets(server, "a.test") || l.greets(server, "c.test") {
			l.t.Errorf("name %d of the address does not decide", slot)
		}
	}
	text := misspelled(longestName, 0)
	name := l.maps.Secret.Name(l.eps[0].Address, text)
	l.resolve(0, learned.Pair(Identity(l.eps[0].Generation), &name, server).String(), 0, time.Hour, text)
	wantExactAddress(l.t, "address of a name without a slot", func(a netip.Addr) bool {
		l.resolve(0, a.String(), 0, time.Hour, "first.test")
		return l.opens(a, 443) && l.greets(a, text) // one neighbour in IPv6 is not routable
	}, server)
}

// The shares are those of POLICY.md.
func nearHandshakeShares(l *domainLab) {
	l.own("{to: [{domain: a.test}], protocol: tls}")
	l.resolve(0, nearPeer.String(), 0, time.Hour, "a.test")
	payer := bpf.ProgramPayer{Addr: bpf.Address(l.eps[0].Address), Way: handshakes}
	for all, share := range map[int64]int64{16384: 32, 16384 - 101: 100} {
		for _, own := range []int64{share - 1, share} {
			passes := false
			accounts := map[bpf.ProgramPayer]int64{payer: own, {Way: handshakes}: all}
			charged := l.isCharged(accounts, payer, func() { passes = l.greets(nearPeer, "a.test") })
			if charged != (own < share) || !passes {
				l.t.Errorf("with %d of %d handshakes: charged is %t, passes %t", own, all, charged, passes)
			}
		}
	}
}

func TestNearMissesOfTheHelloReader(t *testing.T) {
	suite.Quick(t)
	r := newHelloReader(t)
	allPass := func(segments ...helloSegment) bool {
		passed, _ := r.read(t, segments)
		return len(passed) == len(segments)
	}
	passes := func(stream []byte) bool { return allPass(helloSegment{0, stream}) }
	wantBytes(t, "letters", func(b byte) bool { return passes(helloWith(string([]byte{'a', b, 'a'}))) },
		[]byte("-.0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz")...)
	for name, want := range map[string]bool{"a": true, ".": false, longestName + ".": true, longestName + "a.": false} {
		if passes(helloWith(name)) != want {
			t.Errorf("%q passes: want %t", name, want)
		}
	}

	hello := helloWith(longestName)
	nameAt := bytes.Index(hello, []byte(longestName))
	wantExact(t, "type and version of the record", passes, hello, 0, 2)
	wantExact(t, "type and length of the message", passes, hello, 5, 4)
	wantExact(t, "types and lengths before the name", passes, hello, nameAt-9, 9)
	for at := range len(longestName) {
		other := []byte(misspelled(string(hello), nameAt+at))
		if passes(slices.Concat(hello, other)) || allPass(helloSegment{0, hello}, helloSegment{0, other}) {
			t.Fatalf("a second hello or a repeated segment may change letter %d", at)
		}
	}
	if passes(slices.Concat(hello, helloWith(longestName[:252]))) {
		t.Error("a second hello may shorten the name")
	}
	if short := helloWith("a.test"); !passes(bytes.Repeat(short, 2)) || passes(bytes.Repeat(short, 3)) {
		t.Error("the limit is not at two hellos")
	}

	isFollowedBy := func(kind byte, length int) bool {
		return passes(slices.Concat(hello, []byte{kind, 3, 3, byte(length >> 8), byte(length)}))
	}
	wantBytes(t, "types of records", func(kind byte) bool { return isFollowedBy(kind, 1) }, 20, 21, 22, 23)
	if isFollowedBy(23, 0) || !isFollowedBy(23, 1<<14+256) || isFollowedBy(23, 1<<14+257) {
		t.Error("the lengths of records are not those of RFC 8446, section 5.2")
	}
}

// The shares are those of POLICY.md.
func nearCookieShares(l *domainLab) {
	l.own("{to: [{domain: a.test}], protocol: tls}")
	const way = uint32(bpf.ProgramPayerFlagCOOKIES)
	payer := bpf.ProgramPayer{Addr: bpf.Address(l.eps[0].Address), Way: way}
	for all, share := range map[int64]int64{458752: 256, 458752 - 101: 400} {
		for _, own := range []int64{share - 1, share} {
			synAck := segment(443, 1, synFlag|ackFlag, uint32(own)*1000, 1, 9000, 0) // each needs a new entry
			charged := l.isCharged(map[bpf.ProgramPayer]int64{payer: own, {Way: way}: all}, payer, func() {
				l.onLink(policy.Ingress, 0, between(nearPeer, l.addressOf(0), protoTCP, synAck), skb{})
			})
			if charged != (own < share) {
				l.t.Errorf("with %d of %d cookies: charged is %t", own, all, charged)
			}
		}
	}
}
