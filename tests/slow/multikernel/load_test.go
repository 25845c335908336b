package multikernel

import (
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Each child moves 16 MiB each way over one TCP connection, a quarter during each kind of trouble.
func TestEightChildrenShareOneRing(t *testing.T) {
	const quarterBytes int64 = 4 << 20
	onVersions(t, node.New(t), func(t *testing.T, l *lab) {
		const keepalive = "--keepalive=2s"
		var children []*child
		var streams []stream
		for cid := range uint32(8) {
			c := l.boot(t, cid+1, keepalive)
			children, streams = append(children, c), append(streams, c.connect())
		}
		quarter := func() (finish func()) { return exchange(t, quarterBytes, streams...) }
		// The full ring keeps the transfers from ending before the trouble.
		withFullRing := func(trouble func(*child)) {
			before := l.host.Counts().RingFull
			l.host.Stall()
			finish := quarter()
			wait(t, "the host's ring is full", func() bool { return l.host.Counts().RingFull > before })
			for _, c := range children {
				trouble(c)
			}
			l.host.Resume()
			begin := time.Now()
			finish()
			t.Logf("a quarter took %s after the trouble", time.Since(begin).Round(time.Millisecond))
		}

		withFullRing(func(*child) {})

		l.host.Tamper(loseByte(quarterBytes / 3))
		for _, c := range children {
			c.Tamper(loseByte(quarterBytes * 2 / 3))
		}
		quarter()()
		for _, c := range children {
			if c.counters().Sessions < 2 {
				t.Errorf("child %d has no new session after a lost message", c.cid)
			}
		}

		withFullRing(func(c *child) { c.shim.Kill(); c.startShim(keepalive) })
		withFullRing(func(c *child) { c.agent.Kill(); c.startAgent() })
		t.Logf("host: %+v", l.host.Counts())
	})
}

// loseByte loses one message of each sender: that with the byte at this offset.
func loseByte(offset int64) func(model.Message) []model.Message {
	seen := map[uint32]int64{}
	return func(m model.Message) []model.Message {
		before := seen[m.From.CID]
		seen[m.From.CID] += int64(len(m.Bytes))
		if before <= offset && offset < seen[m.From.CID] {
			return nil
		}
		return []model.Message{m}
	}
}

// stream is both ends of a TCP connection.
type stream [2]net.Conn

// connect opens a connection from the child to the internet.
func (c *child) connect() (s stream) {
	c.t.Helper()
	var l net.Listener
	var err error
	c.lab.Internet.Do(c.t, func() { l, err = net.Listen("tcp4", netlab.InternetAddr+":0") })
	netlab.Must(c.t, err)
	defer l.Close()
	c.ns.Do(c.t, func() { s[0], err = net.DialTimeout("tcp4", l.Addr().String(), node.Patience) })
	netlab.Must(c.t, err)
	s[1], err = l.Accept()
	netlab.Must(c.t, err)
	c.t.Cleanup(func() { s[0].Close(); s[1].Close() })
	return s
}

// exchange starts to send random bytes each way. finish waits for them and compares hashes.
func exchange(t *testing.T, bytes int64, streams ...stream) (finish func()) {
	var transfers errgroup.Group
	for _, s := range streams {
		transfers.Go(func() error { return transfer(s[0], s[1], bytes) })
		transfers.Go(func() error { return transfer(s[1], s[0], bytes) })
	}
	return func() {
		t.Helper()
		netlab.Must(t, transfers.Wait())
	}
}

func transfer(from, to net.Conn, bytes int64) error {
	deadline := time.Now().Add(3 * node.Patience)
	if err := errors.Join(from.SetWriteDeadline(deadline), to.SetReadDeadline(deadline)); err != nil {
		return err
	}
	var sent, got maphash.Hash
	got.SetSeed(sent.Seed())
	source := rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%32x", rand.Uint64())))
	var sender errgroup.Group
	sender.Go(func() error {
		_, err := io.CopyN(io.MultiWriter(from, &sent), source, bytes)
		return err
	})
	_, err := io.CopyN(&got, to, bytes)
	if err = errors.Join(err, sender.Wait()); err == nil && sent.Sum64() != got.Sum64() {
		err = fmt.Errorf("the bytes from %s have the hash %x, want %x", from.LocalAddr(), got.Sum64(), sent.Sum64())
	}
	return err
}
