package pump

import (
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	wire "mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

var smallestWindow = wire.Window{Bytes: wire.MinWindowBytes, Messages: wire.MinWindowMessages}

// queued returns a session that does not run. Its queue holds packets for frames of these sizes.
func queued(t *testing.T, cfg Config, frameBytes ...int) (*session, *fakeTun) {
	q, kernel := newTun(t, true)
	growBuffer(t, kernel)
	for _, size := range frameBytes {
		put(t, kernel, true, make([]byte, size-wire.HeaderBytes-wire.VnetHeaderBytes))
	}
	return newSession(cfg, q, Connection{Conn: discard{}}), q
}

func TestEndOfABatch(t *testing.T) {
	suite.Root(t)
	const largest, quarter = wire.MaxFrameBytes, wire.BatchBytes / 4
	const smallFrame = wire.HeaderBytes + minCostBytes
	for _, tt := range []struct {
		name         string
		window, room int
		frames       []int
		stream, ring int // frames in the first batch on each transport
	}{
		{"empty queue", 2e5, 2e5, nil, 0, 0},
		{"one byte", 2e5, 2e5, []int{16}, 1, 1},
		{"messages of the window", 2e5, 2e5, slices.Repeat([]int{100}, 9), 8, 8},
		{"half the window", 2e5, 2e5, []int{5e4, 5e4 - 100, 100}, 3, 1},
		{"a byte more", 2e5, 2e5, []int{5e4, 5e4 - 99, 100}, 2, 1},
		{"largest batch", 1e6, 1e6, []int{quarter, quarter, quarter, quarter, 100}, 4, 1},
		{"room for a largest frame", 2e5, largest, []int{largest, 100}, 1, 1},
		{"a byte less", 2e5, largest - 1, []int{largest}, 0, 0},
		{"room for two small frames", 2e5, 200, []int{100, 100}, 2, 2},
		{"a byte less for them", 2e5, 199, []int{100, 100}, 1, 1},
		{"largest small packet", 2e5, 2e5, []int{100, smallFrame}, 2, 2},
		{"smallest large packet", 2e5, 2e5, []int{100, smallFrame + 1}, 2, 1},
	} {
		for messageBytes, want := range map[int]int{0: tt.stream, slotBytes: tt.ring} {
			runBubble(t, fmt.Sprintln(tt.name, messageBytes), func(t *testing.T) {
				cfg := config()
				cfg.MaxMessageBytes = messageBytes
				cfg.Granted = wire.Window{Bytes: uint32(tt.window), Messages: 8}
				s, _ := queued(t, cfg, tt.frames...)
				s.credit.spend(tt.window-tt.room, 0)
				b := s.sender
				b.nextBatch()
				equal(t, "frames", len(bodies(t, b)), want)
				equal(t, "waits for credit", b.noCredit, want == 0 && tt.frames != nil)
				left := tt.room
				for _, size := range tt.frames[:want] {
					left -= size
				}
				room, messages := s.credit.room()
				equal(t, "credit", []int{room, messages}, []int{left, 8 - want})
				equal(t, "sealed in place", &newSealer(new(Key)).seal(b.buf[:b.end])[0] == &b.buf[0], true)
			})
		}
	}
}

func TestReadsOfAQueue(t *testing.T) {
	suite.Root(t)
	runBubble(t, "a flood is read 512 packets at a time", func(t *testing.T) {
		s, q := queued(t, ringConfig(), slices.Repeat([]int{100}, 1025)...)
		b := s.sender
		b.backlog.limit = 1024 * weight(95, 0)
		netlab.Must(t, q.raw.Control(b.load))
		equal(t, "packets", b.backlog.bytes/weight(95, 0), 512)
		netlab.Must(t, q.raw.Control(b.load))
		equal(t, "drops of a full backlog", s.cfg.Counters.Snapshot().Drops, nil)
		netlab.Must(t, q.raw.Control(b.load))
		s.countDrop(wire.DropNoOffload)
		want := []api.Drops{
			{Reason: "backlog_full", Packets: 1, Bytes: 85},
			{Reason: wire.DropNoOffload.String(), Packets: 1},
		}
		equal(t, "drops", s.cfg.Counters.Snapshot().Drops, want)
	})
	runBubble(t, "errors", func(t *testing.T) {
		const noPacket = wire.HeaderBytes + wire.VnetHeaderBytes
		s, q := queued(t, ringConfig(), noPacket, noPacket)
		for want, from := range map[error]device{io.ErrUnexpectedEOF: q, unix.EBADF: nullReceiver(t, nil).s.queue} {
			netlab.Must(t, from.SyscallConn().Control(s.sender.load))
			equal(t, "error", s.sender.err, want)
		}
	})
}

func TestSenderCountsBatchesAndWaits(t *testing.T) {
	for _, messageBytes := range []int{0, slotBytes} {
		runBubble(t, fmt.Sprint("messages of ", messageBytes), func(t *testing.T) {
			_, far, kernel, counters := alone(t, func(c *Config, _ *Connection) {
				c.Granted = smallestWindow
				c.MaxMessageBytes = messageBytes
			})
			for i := range uint32(6) {
				put(t, kernel, true, packet(100, 2, i))
				synctest.Wait()
			}
			want := api.Counters{Sessions: 1, TxPackets: 4, TxBytes: 400, Batches: 4, CreditWaits: 1}
			equal(t, "without credit", counters.Snapshot(), want)
			far.send(t, wire.AppendCredit(nil, wire.Credit{Bytes: 4 * 115, Frames: 4}))
			synctest.Wait()
			want = api.Counters{Sessions: 1, TxPackets: 6, TxBytes: 600, Batches: 5, CreditWaits: 1}
			equal(t, "after a report", counters.Snapshot(), want)
		})
	}
}
