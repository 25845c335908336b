package pump

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	wire "mknet/spec/pump"
)

// Each letter of a layout is one byte of a packet: F belongs to the flow, I identifies a fragmented datagram, and a
// dot is neither. A question mark gives the packet its structure.
const (
	layout4         = "?...II??.F..FFFFFFFF"
	layout6         = "?.....F.FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF"
	layoutFragment6 = layout6 + "F.??IIII"
)

// laidOut returns a packet with these values at their offsets. Its other bytes differ from each other.
func laidOut(layout string, values map[int]byte) []byte {
	p := make([]byte, len(layout))
	for i := range p {
		if layout[i] != '?' {
			p[i] = byte(100 + i)
		}
	}
	for at, value := range values {
		p[at] = value
	}
	return p
}

func flipped(p []byte, at int) []byte {
	p = bytes.Clone(p)
	p[at] ^= 1
	return p
}

func TestBytesThatNameAFlow(t *testing.T) {
	for name, tt := range map[string]struct {
		layout string
		values map[int]byte
	}{
		"TCP":              {layout4 + "FFFF..", map[int]byte{0: 0x45, 9: 6}},
		"UDP, only ports":  {layout4 + "FFFF", map[int]byte{0: 0x45, 6: 0x40, 9: 17}},
		"cut ports":        {layout4 + "...", map[int]byte{0: 0x45, 9: 17}},
		"only a header":    {layout4, map[int]byte{0: 0x45, 9: 17}},
		"cut header":       {"?" + strings.Repeat(".", 18), map[int]byte{0: 0x45}},
		"ICMP":             {layout4 + "......", map[int]byte{0: 0x45, 9: 1}},
		"options":          {layout4 + "....FFFF..", map[int]byte{0: 0x46, 9: 6}},
		"cut options":      {layout4 + "....", map[int]byte{0: 0x4f, 9: 6}},
		"version 5":        {"?" + strings.Repeat(".", 60), map[int]byte{0: 0x55}},
		"IPv6 TCP":         {layout6 + "FFFF......", map[int]byte{0: 0x6f, 6: 6}},
		"IPv6 ICMP":        {layout6 + "......", map[int]byte{0: 0x60, 6: 58}},
		"IPv6 header":      {layout6, map[int]byte{0: 0x60, 6: 17}},
		"IPv6, cut header": {"?" + strings.Repeat(".", 38), map[int]byte{0: 0x60}},
		"IPv6 fragment":    {layoutFragment6 + "FFFF..", map[int]byte{0: 0x60, 6: 44, 40: 17, 43: 1}},
		"empty fragment":   {layoutFragment6, map[int]byte{0: 0x60, 6: 44, 40: 17}},
		"cut fragment":     {layout6 + ".......", map[int]byte{0: 0x60, 6: 44, 40: 17}},
	} {
		b := newBacklog()
		p := laidOut(tt.layout, tt.values)
		for at, letter := range tt.layout {
			differs := b.queueOf(flipped(p, at)) != b.queueOf(p)
			if letter != '?' && differs != (letter == 'F') {
				t.Errorf("%s: byte %d is %c, but another value gives another queue: %t", name, at, letter, differs)
			}
		}
	}
}

func TestLaterFragmentsFindTheirDatagram(t *testing.T) {
	for name, tt := range map[string]struct {
		layout                 string
		values                 map[int]byte
		more, offset, reserved uint16 // bits of the fragment field; offset is the lowest of 13
	}{
		"IPv4": {layout4 + "....", map[int]byte{0: 0x45, 9: 17}, 0x2000, 1, 0xc000},
		"IPv6": {layoutFragment6 + "....", map[int]byte{0: 0x60, 6: 44, 40: 17}, 1, 8, 6},
	} {
		fragment := func(field uint16, port byte) []byte {
			p := laidOut(tt.layout, tt.values)
			binary.BigEndian.PutUint16(p[strings.Index(tt.layout, "??"):], field)
			p[len(p)-1] = port
			return p
		}
		b := newBacklog()
		queue := b.queueOf(fragment(tt.more, 1))
		equal(t, name+": a whole datagram of the flow", b.queueOf(fragment(0, 1)), queue)
		if b.queueOf(fragment(tt.reserved, 2)) == queue {
			t.Errorf("%s: a whole datagram of another flow follows the fragment", name)
		}
		for bit := range 13 {
			equal(t, fmt.Sprint(name, ": offset bit ", bit), b.queueOf(fragment(tt.offset<<bit, 3)), queue)
		}
		for at, letter := range tt.layout {
			if letter == '?' {
				continue
			}
			follows := b.queueOf(flipped(fragment(tt.offset|tt.more, 3), at)) == queue
			if follows != (letter == '.') {
				t.Errorf("%s: byte %d is %c, but a fragment with another value follows: %t", name, at, letter, follows)
			}
		}
	}
}

// In a script, a letter adds a packet of that flow, and a dot sends one. The rest leaves at the end.
func TestTurnsOfFlows(t *testing.T) {
	sizes := map[rune]int{
		'a': messageQuantumBytes, 'b': messageQuantumBytes,
		'c': messageQuantumBytes - 1, 'd': 2 * messageQuantumBytes, 's': small,
	}
	for _, tt := range []struct{ name, script, want string }{
		{"a quantum each", "aaabbb", "ababab"},
		{"one byte of the quantum is left", "cccaaa", "ccacaa"},
		{"a large packet costs two turns", "dddaaaa", "daadaad"},
		{"small packets have a least cost", "sssssaa", "ssassas"},
		{"a new flow goes first", "aaabbb...s", "abasbab"},
		{"an empty flow is not new before its turn", "aaabbb..s..s", "absabsab"},
		{"it gets no second quantum by that", "aaa.s..sss", "asasass"},
	} {
		b := newBacklog()
		var got []rune
		for _, step := range tt.script + strings.Repeat(".", len(tt.script)) {
			if step != '.' {
				b.put(ofFlow(uint16(step), sizes[step], 0))
			} else if p := b.get(); p != nil {
				got = append(got, rune(portOf(p)))
			}
		}
		equal(t, tt.name, string(got), tt.want)
	}
}

func TestBacklogHolds4MiB(t *testing.T) {
	b := newBacklog()
	// The long queue of the first round must not count in the second.
	for _, ports := range [][2]uint16{{1, 2}, {2, 1}} {
		dropped := b.put(ofFlow(ports[0], 32<<10, 0))
		for range 127 {
			dropped += b.put(ofFlow(ports[1], 32<<10, 0))
		}
		equal(t, "drops at the limit", dropped, 0)
		equal(t, "drops for a byte more than one packet", b.put(ofFlow(ports[0], 32<<10+1, 0)), 2)
		sent := map[uint16]int{}
		for p := b.get(); p != nil; p = b.get() {
			sent[portOf(p)]++
		}
		equal(t, "packets of each flow", sent, map[uint16]int{ports[0]: 2, ports[1]: 125})
	}
	// The limit counts bytes of packets, so their memory must be in proportion.
	for size := smallestHeldBytes; size < largestHeldBytes; size *= 2 {
		for _, n := range []int{size - 1, size, size + 1} {
			p := hold(largestHeldBytes).cut(n)
			most := 2 * n
			if n <= size {
				most = size
			}
			if len(p.bytes) != n || cap(p.bytes) > most+wire.VnetHeaderBytes {
				t.Errorf("a packet of %d bytes has %d, in a buffer of %d", n, len(p.bytes), cap(p.bytes))
			}
		}
	}
}

// A veth of the lab holds 1.4 MB, and a device's default queue 1,000 packets.
func TestBurstThatFitsAVethIsKept(t *testing.T) {
	for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_ICMP} {
		for _, c := range []struct{ mtu, bytes, packets int }{
			{1400, 100, 13000}, {576, 576, 2400}, {1400, 1400, 1000}, {1500, 1500, 1000}, {9000, 9000, 1000},
		} {
			cfg := config()
			cfg.MTUBytes = c.mtu
			q, _ := newTun(t, false)
			b := &newSession(cfg, q, Connection{Conn: discard{}}).sender.backlog
			dropped := 0
			for range c.packets {
				dropped += b.put(ofProtocol(protocol, c.bytes))
			}
			equal(t, fmt.Sprintf("drops of protocol %d, %+v", protocol, c), dropped, 0)
		}
	}
}

func TestSmallPacketsSurviveAThousandDownloads(t *testing.T) {
	for name, p := range map[string][]byte{
		"a query": ofProtocol(unix.IPPROTO_UDP, 68),
		"a ping":  ofProtocol(unix.IPPROTO_ICMP, 84),
		"a SYN":   bareTCP(7, flagSYN),
	} {
		b := newBacklog()
		download := func(packets int) {
			for i := range packets {
				b.put(ofFlow(uint16(i%1000), 1400, 0))
			}
		}
		download(2000)
		b.put(p)
		download(5000)
		got := b.get()
		for got != nil && !bytes.Equal(got, p) {
			got = b.get()
		}
		equal(t, name+" is kept", got != nil, true)
	}
}
