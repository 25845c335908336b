package pump

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	wire "mknet/spec/pump"
	"mknet/tests/lab/process"
)

const largePacketBytes = 60000

func residentPages(t *testing.T, b []byte) int {
	t.Helper()
	b = wholePages(b)
	pages := make([]byte, len(b)/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		t.Fatal(errno)
	}
	return bytes.Count(pages, []byte{1})
}

func noisyPacket() []byte {
	p := packet(largePacketBytes, 2, 0)
	for i := 28; i < len(p); i++ {
		p[i] = byte(1 + rand.N(255))
	}
	return p
}

func TestQuietSenderFreesItsPages(t *testing.T) {
	cfg := config()
	cfg.DeadAfter = time.Second
	q, kernel := newTun(t, false)
	near, far := stream(t)
	// With a small socket buffer, a batch stays in the sender's buffer until the test reads it.
	if err := near.(interface{ SetWriteBuffer(int) error }).SetWriteBuffer(4096); err != nil {
		t.Fatal(err)
	}
	s := newSession(cfg, []device{q}, []Lane{{Conn: near}})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = s.run(ctx) })
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		for ctx.Err() == nil {
			s.lanes[0].alive.Store(true)
			time.Sleep(10 * time.Millisecond)
		}
	})

	other := &peer{Conn: far}
	for i := range 5 {
		want := noisyPacket()
		put(t, kernel, false, want)
		if i == 2 && !process.Until(limit, s.lanes[0].trimDue.Load) {
			t.Fatal("a stalled session is never trimmed")
		}
		if got := other.next(t, wire.Ping); !bytes.Equal(got.Body, want) {
			t.Fatalf("packet %d is damaged", i)
		}
	}
	cfg.Counters.rxBytes.Add(quietBytes) // in case a trim came just before the last packet
	s.trimmer.mu.Lock()
	buf := s.trimmer.senders[0].buf
	s.trimmer.mu.Unlock()
	if !process.Until(limit, func() bool { return residentPages(t, buf) == 0 }) {
		t.Errorf("the idle sender keeps %d pages", residentPages(t, buf))
	}
}

func TestReceiverFreesItsPagesBetweenFrames(t *testing.T) {
	cfg := config()
	cfg.MTUBytes = largePacketBytes
	q, kernel := newTun(t, false)
	s := newSession(cfg, []device{q}, []Lane{{Conn: discard{}}})
	r := newReceiver(s, s.lanes[0], q)
	for range 20 {
		want := noisyPacket()
		frame := append(make([]byte, wire.HeaderBytes), want...)
		wire.PutHeader(frame, wire.Data, len(want))
		cut := rand.N(len(frame))
		for _, part := range [][]byte{frame[:cut], frame[cut:]} {
			s.lanes[0].trimDue.Store(true)
			r.end += copy(r.buf[r.end:], part)
			if err := r.handleAll(); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(get(t, kernel, false), want) {
			t.Fatalf("a trim after byte %d damages the packet", cut)
		}
		if pages := residentPages(t, r.buf); pages > 0 {
			t.Fatalf("the receiver keeps %d pages", pages)
		}
	}
}

func TestOneTrimAfterEachBurst(t *testing.T) {
	s := newSession(config(), nil, []Lane{{Conn: discard{}}})
	for i, look := range []struct {
		bytes uint64
		trims bool
	}{{0, false}, {1 << 20, false}, {1 << 20, false}, {100, true}, {100, false}, {1 << 20, false}, {0, true}} {
		s.cfg.Counters.rxBytes.Add(look.bytes)
		s.trimIfQuiet()
		if got := s.lanes[0].trimDue.Swap(false); got != look.trims {
			t.Errorf("look %d after %d bytes: trims %t, want %t", i, look.bytes, got, look.trims)
		}
	}
}
