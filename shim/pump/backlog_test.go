package pump

import (
	"encoding/binary"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	wire "mknet/spec/pump"
	"mknet/tests/lab/suite"
)

const large, small = 64000, 100

// ofFlow is a TCP packet with a source port, whose last bytes are a number.
func ofFlow(port uint16, n int, number uint32) []byte {
	p := packet(n, 2, number)
	p[9] = unix.IPPROTO_TCP
	binary.BigEndian.PutUint16(p[20:], port)
	if n >= 44 {
		p[20+tcpOffset] = 5 << 4
		p[20+tcpFlags] = flagACK
	}
	return p
}

// bareTCP is a TCP packet with timestamps and without data.
func bareTCP(port uint16, flags byte) []byte {
	p := ofFlow(port, 52, 0)
	p[20+tcpOffset] = 8 << 4
	p[20+tcpFlags] = flags
	return p
}

func ofProtocol(protocol byte, n int) []byte {
	p := ofFlow(53, n, 0)
	p[9] = protocol
	return p
}

func portOf(p []byte) uint16   { return binary.BigEndian.Uint16(p[20:]) }
func numberOf(p []byte) uint32 { return binary.BigEndian.Uint32(p[len(p)-4:]) }

func newBacklog() *backlog { return &backlog{quantum: messageQuantumBytes, limit: backlogBytes} }

func (b *backlog) queueOf(p []byte) uint16 {
	queue, _ := b.classify(p)
	return queue
}

func (b *backlog) put(p []byte) (dropped int) {
	h := hold(largestHeldBytes)
	dropped, _ = b.add(h.cut(copy(h.bytes, p)), 0)
	return dropped
}

// get returns the next packet, or nil.
func (b *backlog) get() []byte {
	f := b.turn()
	if f == nil {
		return nil
	}
	p := b.take(f)
	defer p.release()
	return slices.Clone(p.bytes)
}

// withBulk returns a backlog in which the flows 1 to 4 have had their first turn.
func withBulk() *backlog {
	b := newBacklog()
	for i := range uint32(60) {
		b.put(ofFlow(uint16(1+i%4), large, i))
	}
	for range 4 {
		b.get()
	}
	return b
}

func TestSmallFlowGoesFirst(t *testing.T) {
	for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_ICMP} {
		b := withBulk()
		for i := range uint32(8) {
			p := ofFlow(22, small, i)
			p[9] = protocol
			b.put(p)
			if got := b.get(); len(got) != small {
				t.Fatalf("protocol %d: small packet %d waits behind flow %d", protocol, i, portOf(got))
			}
			for range 5 { // bulk traffic until the reply
				b.get()
			}
		}
	}
}

func TestSmallPacketsDoNotStarveBulk(t *testing.T) {
	for name, port := range map[string]func(i int) uint16{
		"one flow":         func(int) uint16 { return 22 },
		"always new flows": func(i int) uint16 { return uint16(100 + i%60000) },
	} {
		b, bulk := withBulk(), 0
		for i := 0; bulk < 8; i++ {
			// Each queue may send its quantum while a bulk flow saves up for one packet.
			if i > 3*flowQueues*large/minCostBytes {
				t.Fatalf("%s: only %d large packets among %d small ones", name, bulk, i)
			}
			b.put(ofFlow(port(i), small, 0))
			if len(b.get()) == large {
				bulk++
				b.put(ofFlow(uint16(1+bulk%4), large, 0))
				b.get() // keep the backlog as long as it was
			}
		}
	}
}

func TestFloodOfSmallPacketsSharesWithBulk(t *testing.T) {
	b := newBacklog()
	for i := range uint32(500) {
		b.put(ofFlow(22, small, i))
	}
	for i := range uint32(20) {
		b.put(ofFlow(1, large, i))
	}
	bulk := 0
	for range 170 {
		if len(b.get()) == large {
			bulk++
		}
	}
	if bulk < 9 || bulk > 12 {
		t.Errorf("%d of 170 packets are large, want one in 17", bulk)
	}
}

func TestFlowsKeepTheirOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	b, last := newBacklog(), map[uint16]uint32{}
	const packets = 20000
	left := 0
	next := func() {
		p := b.get()
		if p == nil {
			return
		}
		if left++; numberOf(p) <= last[portOf(p)] {
			t.Fatalf("flow %d: packet %d after %d", portOf(p), numberOf(p), last[portOf(p)])
		}
		last[portOf(p)] = numberOf(p)
	}
	dropped := 0
	for i := range uint32(packets) {
		dropped += b.put(ofFlow(uint16(random.IntN(20)), 28+random.IntN(1<<random.IntN(16)), i+1))
		if b.bytes > backlogBytes {
			t.Fatalf("the backlog has %d bytes", b.bytes)
		}
		if random.IntN(4) > 0 {
			next()
		}
	}
	for range packets {
		next()
	}
	if dropped == 0 || left+dropped != packets {
		t.Errorf("%d packets left and %d were dropped; want %d together, and some dropped", left, dropped, packets)
	}
}

// A small datagram must not overtake the fragments of the one before it.
func TestFragmentsStayInTheirFlow(t *testing.T) {
	b := newBacklog()
	fragments := []uint16{0x2000, 0x2000 | 1000, 0x2000 | 2000, 3000, 0}
	for i, fragment := range fragments {
		p := packet(8020, 2, uint32(i))
		binary.BigEndian.PutUint16(p[6:], fragment)
		if fragment&0x1fff != 0 {
			p[20] = byte(i) // data in place of the ports
		}
		b.put(p)
	}
	for i := range fragments {
		if got := numberOf(b.get()); got != uint32(i) {
			t.Fatalf("packet %d leaves at place %d", got, i)
		}
	}
}

func TestOnlyTheLongestQueueLosesPackets(t *testing.T) {
	b := newBacklog()
	b.put(ofFlow(22, small, 7))
	dropped := 0
	for i := range uint32(100) {
		dropped += b.put(ofFlow(1, large, i))
	}
	if first, second := b.get(), b.get(); portOf(first) != 22 || dropped == 0 || numberOf(second) != uint32(dropped) {
		t.Errorf("got flow %d, then packet %d after %d drops", portOf(first), numberOf(second), dropped)
	}
}

// The peer gives no credit. The rest of the window is too small for bulk traffic, but not for a small packet.
func TestSmallPacketOvertakesOnAMessageTransport(t *testing.T) {
	suite.Root(t)
	bubble(t, smallPacketOvertakes)
}

func smallPacketOvertakes(t *testing.T) {
	cfg := config()
	cfg.MaxMessageBytes, cfg.Granted = 4028, wire.RingWindow(63, 4028)
	a, b := bubbleStream(t)
	far := &peer{Conn: b}
	q, kernel := newBubbleTun(t, false)
	growBuffer(t, kernel.file)
	const bulk, inWindow = 20, 2
	for i := range uint32(bulk) {
		put(t, kernel, false, ofFlow(1, large, i))
	}
	start(t, cfg, q, Connection{Conn: a})
	var read wire.Credit
	next := func() []byte {
		f := far.next(t, wire.Ping)
		read.Bytes, read.Frames = read.Bytes+uint64(f.Bytes), read.Frames+1
		return f.Body
	}
	for range inWindow {
		next()
	}
	synctest.Wait()
	equal(t, "waits for credit", cfg.Counters.Snapshot().CreditWaits, 1)
	put(t, kernel, false, ofFlow(22, small, 0))
	if p := next(); len(p) != small {
		t.Fatalf("the small packet waits behind packet %d of the bulk flow", numberOf(p))
	}
	far.send(t, wire.AppendCredit(nil, read))
	for i := uint32(inWindow); i < bulk; i++ {
		if got := numberOf(next()); got != i {
			t.Fatalf("packet %d of the bulk flow comes at place %d", got, i)
		}
		far.send(t, wire.AppendCredit(nil, read))
	}
}

// growBuffer gives a fake TUN room for many large packets.
func growBuffer(t *testing.T, kernel *os.File) {
	var err error
	_ = mustRaw(kernel.SyscallConn()).Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 4<<20)
	})
	if err != nil {
		t.Fatal(err)
	}
}
