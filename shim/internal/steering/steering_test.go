package steering

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// kernel runs the real program on packets of the test.
type kernel struct {
	*Table
	t       *testing.T
	program *ebpf.Program
}

func load(t *testing.T) kernel {
	suite.Root(t)
	program, table, err := Load()
	if err != nil {
		t.Fatalf("%+v", err)
	}
	t.Cleanup(func() { program.Close() })
	t.Cleanup(table.Watch())
	return kernel{table, t, program}
}

// steer returns B for the bulk queue, and L for the latency queue.
func (k kernel) steer(ip []byte) string {
	k.t.Helper()
	queue, err := k.program.Run(&ebpf.RunOptions{Data: append(make([]byte, 14), ip...)}) // it takes an Ethernet frame
	netlab.Must(k.t, err)
	return map[uint32]string{pump.LaneBulk: "B", pump.LaneLatency: "L"}[queue]
}

func (k kernel) arrive(ip []byte) {
	k.t.Helper()
	receipt, ok := ReceiptOf(ip)
	if !ok {
		k.t.Fatalf("no receipt for %x", ip)
	}
	k.Arrived(receipt)
}

// sender makes the packets of one flow. Each differs from the one before.
type sender struct {
	ipv6     bool
	protocol byte
	port     uint16
	number   uint32
}

func (s sender) String() string { return fmt.Sprintf("protocol %d, IPv6 %t", s.protocol, s.ipv6) }

func (s *sender) headerBytes() int {
	if s.ipv6 {
		return 40
	}
	return 20
}

// packet returns the next IP packet, with n bytes in all.
func (s *sender) packet(n int) []byte {
	s.number++
	p := make([]byte, n)
	p[0] = 0x45
	p[9] = s.protocol
	if s.ipv6 {
		p[0] = 0x60
		p[6] = s.protocol
	}
	body := p[s.headerBytes():]
	binary.BigEndian.PutUint16(body, s.port)
	binary.BigEndian.PutUint32(body[len(body)-4:], s.number)
	if s.protocol == unix.IPPROTO_TCP {
		binary.BigEndian.PutUint32(body[8:], s.number)
		copy(body[12:], []byte{5 << 4, tcpACK})
	}
	return p
}

// fragment returns a fragment of the next packet.
func (s *sender) fragment(first bool) []byte {
	p := s.packet(1000)
	if !s.ipv6 {
		p[6] = 0x20
		if !first {
			copy(p[6:], []byte{0, 1})
		}
		return p
	}
	header := []byte{s.protocol, 0, 0, 1, 0, 0, 0, 7}
	if !first {
		header[3] = 8
	}
	p[6] = unix.IPPROTO_FRAGMENT
	return slices.Insert(p, 40, header...)
}

var senders = []sender{
	{protocol: unix.IPPROTO_TCP},
	{protocol: unix.IPPROTO_UDP},
	{protocol: unix.IPPROTO_TCP, ipv6: true},
	{protocol: unix.IPPROTO_UDP, ipv6: true},
}

var tunnels = []sender{{protocol: unix.IPPROTO_ESP}, {protocol: unix.IPPROTO_GRE, ipv6: true}}

// play runs a script, and returns the queue of each packet:
//
//	k  a packet of 2 KiB          +  of a byte more              m  of 1,199 bytes    M  of 1,200
//	f  a first fragment           g  a later one                 a  a bare acknowledgement
//	s  the last packet again      r  the one before it again
//	.  the last packet arrives    ,  the one before it arrives
func (k kernel) play(s *sender, script string) (queues string) {
	var sent [][]byte
	for _, step := range script {
		var p []byte
		switch step {
		case '.':
			k.arrive(sent[len(sent)-1])
			continue
		case ',':
			k.arrive(sent[len(sent)-2])
			continue
		case 'k':
			p = s.packet(2048)
		case '+':
			p = s.packet(2049)
		case 'm':
			p = s.packet(1199)
		case 'M':
			p = s.packet(1200)
		case 's':
			p = sent[len(sent)-1]
		case 'r':
			p = sent[len(sent)-2]
		case 'a':
			p = s.packet(s.headerBytes() + 20)
		default:
			p = s.fragment(step == 'f')
		}
		sent = append(sent, p)
		queues += k.steer(p)
	}
	return queues
}

func TestRules(t *testing.T) {
	n := strings.Repeat
	busy := n("k", 17)
	moved := n("L", 16) + "B"
	for _, tt := range []struct {
		name, script, want string
		moves              uint32
		onlyTCP, noTCP     bool
	}{
		{name: "32 KiB may wait", script: n("k", 16), want: n("L", 16)},
		{name: "a byte more", script: n("k", 15) + "+k", want: n("L", 15) + "BB", moves: 1},
		{name: "any rate, if the link keeps up", script: n("k.", 100), want: n("L", 100)},
		{name: "a pause begins a new count", script: n("k", 16) + "." + busy, want: n("L", 16) + moved, moves: 1},
		{name: "back with a small packet", script: busy + ".m", want: moved + "L", moves: 1},
		{name: "not with a full one", script: busy + ".M", want: moved + "B", moves: 1},
		{name: "back at the second pause", script: busy + ".k.k.k", want: moved + "BLL", moves: 1},
		{name: "not while a packet waits", script: busy + "mm,m,m.m", want: moved + "BBBBL", moves: 1},
		{name: "not between large bursts", script: n(busy+".", 3), want: moved + n("B", 34), moves: 1},
		{name: "each move counts", script: busy + ".k." + busy, want: moved + "B" + moved, moves: 2},
		{name: "a dropped packet is forgotten", script: busy + "k.k.k", want: moved + "BBL", moves: 1},
		{name: "a twin proves nothing", script: busy + ".ks,m.m", want: moved + "BBBL", moves: 1, onlyTCP: true},
		{name: "nor anything after it", script: busy + ".ks,m.m.m", want: moved + "BBBBB", moves: 1, noTCP: true},
		{name: "two packets in turn", script: busy + ".kr" + n("r,", 6), want: moved + n("B", 8), moves: 1, noTCP: true},
		{name: "a flood of twins", script: "k." + n("s", 17), want: "L" + moved, moves: 1},
		{name: "twins in the latency queue", script: "k." + n("s.", 50), want: n("L", 51)},
		{name: "no overtaking of fragments", script: "k.fgmm.m", want: "LBBBBL", moves: 1},
		{name: "acknowledgements of a reply", script: "k." + n("a.", 16) + "k", want: n("L", 18), onlyTCP: true},
		{name: "one before each request", script: "k." + n("ak.", 50), want: n("L", 101), onlyTCP: true},
		{name: "that after a busy time", script: busy + ".ak.ak", want: moved + "LLLL", moves: 1, onlyTCP: true},
		{name: "those of a download", script: "k." + n("a.", 18), want: "L" + moved + "B", moves: 1, onlyTCP: true},
		{name: "a request after those", script: "k." + n("a.", 17) + "k", want: "L" + moved + "L", moves: 1, onlyTCP: true},
	} {
		for _, s := range slices.Concat(senders, tunnels) {
			if tcp := s.protocol == unix.IPPROTO_TCP; tt.onlyTCP && !tcp || tt.noTCP && tcp {
				continue
			}
			k := load(t)
			if got := k.play(&s, tt.script); got != tt.want || k.Moves() != tt.moves {
				t.Errorf("%s, %s:\n got %s, %d moves\nwant %s, %d", tt.name, s, got, k.Moves(), tt.want, tt.moves)
			}
		}
	}
}

func TestOnlyABareAcknowledgementCostsMore(t *testing.T) {
	for flags := range 256 {
		k := load(t)
		s := senders[0]
		k.play(&s, strings.Repeat("k", 15)+"m")
		p := s.packet(20 + 32)
		copy(p[20+12:], []byte{8 << 4, byte(flags)})
		bare := flags&0x10 != 0 && flags&0x07 == 0
		if got := k.steer(p); (got == "B") != bare {
			t.Errorf("flags %#02x: queue %s", flags, got)
		}
	}
}

// neighbour returns another flow with the same slot.
func neighbour(s sender) sender {
	ours, _ := ReceiptOf(s.packet(100))
	for other := s; ; {
		other.port++
		if theirs, _ := ReceiptOf(other.packet(100)); theirs.SameSlot(ours) {
			return other
		}
	}
}

func TestFlowsOfOneSlot(t *testing.T) {
	busy := strings.Repeat("k", 17)
	for _, s := range senders {
		k := load(t)
		other := neighbour(s)
		k.play(&s, busy)
		if got := k.play(&other, "k"); got != "B" {
			t.Errorf("%s: the slot has moved although a packet waits", s)
		}
		k.play(&s, busy+".")
		if got := k.play(&other, "k"); got != "L" {
			t.Errorf("%s: a new flow pays for an old one", s)
		}
	}
}

func TestFlowsSpreadOverTheSlots(t *testing.T) {
	for _, s := range senders {
		used := map[uint32]bool{}
		for s.port = 40000; s.port < 41000; s.port++ {
			receipt, _ := ReceiptOf(s.packet(100))
			used[receipt.slot] = true
		}
		if len(used) < 800 { // chance would give 887
			t.Errorf("%s: 1,000 flows have %d slots", s, len(used))
		}
	}
}

func TestTCPIsBulkWithoutAPump(t *testing.T) {
	for _, s := range senders {
		k := load(t)
		k.Watch()()
		want := map[byte]string{unix.IPPROTO_TCP: "BB", unix.IPPROTO_UDP: "LL"}[s.protocol]
		if got := k.play(&s, "k.k"); got != want || k.Moves() != 0 {
			t.Errorf("%s: got %s and %d moves, want %s", s, got, k.Moves(), want)
		}
	}
}

// If the TUN lacks an offload, the kernel cuts a packet after the program has run.
func TestLastSegmentHasTheReceiptOfTheWhole(t *testing.T) {
	for _, s := range senders {
		whole := s.packet(3000)
		headers := s.headerBytes() + map[byte]int{unix.IPPROTO_TCP: 20, unix.IPPROTO_UDP: 8}[s.protocol]
		last := slices.Concat(whole[:headers], whole[headers+2400:])
		binary.BigEndian.PutUint32(last[s.headerBytes()+4:], 2400) // the sequence number, or length and checksum
		want, _ := ReceiptOf(whole)
		if got, ok := ReceiptOf(last); !ok || got != want {
			t.Errorf("%s: got %+v, want %+v", s, got, want)
		}
	}
}

func TestPacketsWithoutAFlow(t *testing.T) {
	for _, s := range []sender{{protocol: unix.IPPROTO_ICMP}, {protocol: unix.IPPROTO_ICMPV6, ipv6: true}} {
		want := strings.Repeat("L", 40) + "BBL"
		if got := load(t).play(&s, strings.Repeat("k", 40)+"fgk"); got != want {
			t.Errorf("%s: got %s, want %s", s, got, want)
		}
	}
	for _, options := range []byte{unix.IPPROTO_HOPOPTS, unix.IPPROTO_DSTOPTS} {
		if got := load(t).play(&sender{protocol: options, ipv6: true}, "k"); got != "B" {
			t.Errorf("IPv6 with header %d: got %s", options, got)
		}
	}
}

// The packets have any addresses, IPv4 options and length. If the pump's receipt differed from the program's,
// no flow would leave the bulk queue.
func TestReceiptsAreThoseOfTheProgram(t *testing.T) {
	k := load(t)
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	all := slices.Concat(senders, tunnels)
	for range 2000 {
		s := all[random.IntN(len(all))]
		optionWords := 0
		if !s.ipv6 {
			optionWords = random.IntN(11)
		}
		least := s.headerBytes() + 4*optionWords + map[byte]int{unix.IPPROTO_TCP: 20, unix.IPPROTO_UDP: 8}[s.protocol]
		p := make([]byte, least+random.IntN(1<<random.IntN(11)))
		_, _ = source.Read(p) // never fails
		copy(p, s.packet(100)[:10])
		p[0] += byte(optionWords)
		k.steer(p)
		receipt, ok := ReceiptOf(p)
		var last [4]byte
		_, err := k.memory.ReadAt(last[:], int64(receipt.slot)*slotBytes+atLast)
		if got := binary.NativeEndian.Uint32(last[:]); !ok || err != nil || got != receipt.fingerprint {
			t.Fatalf("%x: the program has %08x, the pump %+v, %t, %v", p, got, receipt, ok, err)
		}
	}
}

func FuzzReceiptOf(f *testing.F) {
	for _, s := range senders {
		for n := range 70 {
			f.Add(s.packet(70)[:n])
		}
		f.Add(s.fragment(true))
	}
	f.Fuzz(func(t *testing.T, ip []byte) {
		if receipt, _ := ReceiptOf(ip); receipt.slot >= slots {
			t.Errorf("%x has the slot %d", ip, receipt.slot)
		}
	})
}
