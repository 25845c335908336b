package pump

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

type boundedConn struct{ *net.UnixConn }

func (boundedConn) BoundsMessages() {}

func TestOneReadJoinsMessages(t *testing.T) {
	ends := socketpair(t, unix.SOCK_SEQPACKET)
	conn, err := net.FileConn(ends[0])
	netlab.Must(t, err)
	defer conn.Close()
	s := newSocket(boundedConn{conn.(*net.UnixConn)}, slotBytes)
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	got := make([]byte, messagesPerRead*slotBytes)
	for messages := messagesPerRead; messages > 0; messages-- {
		var want []byte
		for range messages {
			message := make([]byte, min(slotBytes, 1+random.IntN(2*slotBytes)))
			_, _ = source.Read(message)
			put(t, ends[1], false, message)
			want = append(want, message...)
		}
		if messages == 1 {
			ends[1].Close()
		}
		if n, err := s.read(s.raw, got); err != nil || !bytes.Equal(got[:n], want) {
			t.Fatalf("%d messages with %d bytes: got %d other bytes, %v", messages, len(want), n, err)
		}
	}
	if _, err := s.read(s.raw, got); !errors.Is(err, io.EOF) {
		t.Errorf("got %v after the last message, want EOF", err)
	}
}

func TestMessagesNeedNoSocket(t *testing.T) {
	r, w, err := os.Pipe()
	netlab.Must(t, err)
	defer r.Close()
	defer w.Close()
	put(t, w, false, []byte("message"))
	got := make([]byte, 2*slotBytes)
	if n, err := newFairReader(slotBytes).read(int(r.Fd()), got); err != nil || string(got[:n]) != "message" {
		t.Errorf("got %q, %v", got[:n], err)
	}
}
