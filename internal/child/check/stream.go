package check

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"mknet/internal/wakeup"
)

const (
	blockBytes = 64 << 10
	// stampBytes is the distance between two offsets in the data. They show a block that arrives in another's place.
	stampBytes = 256
)

// stream is a TCP connection to the probe's echo, which carries data at full speed.
type stream struct {
	conn           *net.TCPConn
	sent, received atomic.Int64 // bytes
	ending         atomic.Bool
	stalled        sync.Mutex // hold it to stop the reader
}

// withStream runs f while data flows to the child and back. It then checks that all data has returned unchanged, and
// returns its size in bytes.
func (b *boot) withStream(ctx context.Context, to netip.Addr, f func(context.Context, *stream) error) (int64, error) {
	conn, err := dial(ctx, "tcp", b.endpoint, netip.AddrPortFrom(to, b.hello.TCPPort))
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	s := &stream{conn: conn.(*net.TCPConn)}
	if err := s.conn.SetLinger(0); err != nil { // a failed stream must not outlive its step
		return 0, err
	}
	sentSum := crc32.NewIEEE()
	receivedSum := crc32.NewIEEE()
	group, running := errgroup.WithContext(ctx)
	defer interruptWith(running, conn)()
	group.Go(func() error { return s.send(sentSum) })
	group.Go(func() error { return s.receive(receivedSum) })
	group.Go(func() error {
		defer s.ending.Store(true)
		if err := s.awaitMore(running); err != nil {
			return err
		}
		return f(running, s)
	})
	err = group.Wait()
	progress := fmt.Sprintf("%d of %d bytes have come back by TCP", s.received.Load(), s.sent.Load())
	switch {
	case err != nil:
		return 0, fmt.Errorf("%w; %s", causeOr(ctx, err), progress)
	case s.received.Load() != s.sent.Load() || receivedSum.Sum32() != sentSum.Sum32():
		return 0, fmt.Errorf("the checksum is %08x instead of %08x; %s", receivedSum.Sum32(), sentSum.Sum32(), progress)
	}
	return s.sent.Load(), nil
}

func (s *stream) send(sum io.Writer) error {
	block := make([]byte, blockBytes)
	_, _ = rand.Read(block) // it never fails
	out := io.MultiWriter(sum, s.conn)
	for !s.ending.Load() {
		for at := 0; at < len(block); at += stampBytes {
			binary.BigEndian.PutUint64(block[at:], uint64(s.sent.Load())+uint64(at))
		}
		n, err := out.Write(block)
		s.sent.Add(int64(n))
		if err != nil {
			return err
		}
	}
	return s.conn.CloseWrite()
}

func (s *stream) receive(sum io.Writer) error {
	block := make([]byte, blockBytes)
	for {
		n, err := s.conn.Read(block)
		s.stalled.Lock()
		_, _ = sum.Write(block[:n]) // a hash never fails
		s.received.Add(int64(n))
		s.stalled.Unlock()
		if errors.Is(err, io.EOF) && s.ending.Load() {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// awaitMore waits until data has come back that was sent after the call.
func (s *stream) awaitMore(ctx context.Context) error {
	for goal := s.sent.Load() + blockBytes; s.received.Load() <= goal; {
		if !wakeup.Sleep(ctx, 10*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// awaitBlocked waits until the sender makes no progress.
func (s *stream) awaitBlocked(ctx context.Context) error {
	for {
		before := s.sent.Load()
		if !wakeup.Sleep(ctx, time.Second) {
			return context.Cause(ctx)
		}
		if s.sent.Load() == before {
			return nil
		}
	}
}
