package pump

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/shim/transport"
	"mknet/tests/lab/netlab"
)

func TestOneReadJoinsMessages(t *testing.T) {
	ends := socketpair(t, unix.SOCK_SEQPACKET)
	conn, err := net.FileConn(ends[0])
	netlab.Must(t, err)
	defer conn.Close()
	netlab.Must(t, errors.Join(conn.SetDeadline(time.Now().Add(limit)), ends[1].SetDeadline(time.Now().Add(limit))))
	s := newSocket(conn, transport.Limits{BoundsMessages: true}, slotBytes)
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
		if n, err := s.read(got); err != nil || !bytes.Equal(got[:n], want) {
			t.Fatalf("%d messages with %d bytes: got %d other bytes, %v", messages, len(want), n, err)
		}
	}
	if n, err := s.read(got); n != 0 || !errors.Is(err, io.EOF) {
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
	if n, err := newFairReader(slotBytes)(int(r.Fd()), got); err != nil || string(got[:n]) != "message" {
		t.Errorf("got %q, %v", got[:n], err)
	}
}

// SOCK_SEQPACKET shows the size of each write. The data is more than the socket holds, so a call ends between pieces.
func TestWritesKeepTheTransportsLimit(t *testing.T) {
	ends := socketpair(t, unix.SOCK_SEQPACKET)
	conn, err := net.FileConn(ends[0])
	netlab.Must(t, err)
	defer conn.Close()
	netlab.Must(t, errors.Join(conn.SetDeadline(time.Now().Add(limit)), ends[1].SetDeadline(time.Now().Add(limit))))
	s := newSocket(conn, transport.Limits{LargestWrite: 1000}, 0)
	want := make([]byte, 1<<20+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // it never fails
	var got []byte
	message := make([]byte, len(want))
	for sent := 0; sent < len(want); {
		n, err := s.write(want[sent:])
		netlab.Must(t, err)
		sent += n
		for len(got) < sent {
			size, err := ends[1].Read(message)
			netlab.Must(t, err)
			if size > 1000 {
				t.Fatalf("a write has %d bytes, want at most 1000", size)
			}
			got = append(got, message[:size]...)
		}
	}
	if !bytes.Equal(got, want) {
		t.Error("the peer has read other bytes")
	}
}

func TestMessagesOfOneRead(t *testing.T) {
	for room, want := range map[int]int{9: 9, 10: 10, 19: 10, 20: 20, 170: 170, 180: 170} {
		ends := socketpair(t, unix.SOCK_SEQPACKET)
		fd := int(ends[0].Fd())
		read := (&messageReader{messageBytes: 10}).read
		n, err := read(fd, make([]byte, room))
		equal(t, "an empty socket", []any{n, err}, []any{0, unix.EAGAIN})
		for range 18 {
			put(t, ends[1], false, payload(10, 1))
		}
		n, err = read(fd, make([]byte, room))
		equal(t, fmt.Sprint("room for ", room), []any{n, err}, []any{want, nil})
	}
}

func TestLimitedWriteReportsAFullTransport(t *testing.T) {
	fd := int(socketpair(t, unix.SOCK_STREAM)[0].Fd())
	write := writerOf(1000)
	n, err := write(fd, make([]byte, 2001))
	equal(t, "three pieces", []any{n, err}, []any{2001, nil})
	_, err = write(fd, make([]byte, 16<<20))
	netlab.Must(t, err)
	n, err = write(fd, make([]byte, 1))
	equal(t, "no room", []any{n, err}, []any{0, unix.EAGAIN})
}

// Go's monitor thread falls asleep in an idle program, and a packet does not wake it.
func TestLongRunOfWritesLetsOthersRun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	sink, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	netlab.Must(t, err)
	defer sink.Close()
	fd := int(sink.Fd())
	ends := socketpair(t, unix.SOCK_STREAM)
	conn, err := net.FileConn(ends[0])
	netlab.Must(t, err)
	defer conn.Close()
	s := newSocket(conn, transport.Limits{}, 0)
	peer := exec.Command("sh", "-c", "sleep 0.2; echo")
	peer.Stdout = ends[1]
	netlab.Must(t, peer.Start())
	batch := make([]byte, 64<<10)
	_, err = s.read(batch)
	netlab.Must(t, err)

	var hasRun atomic.Bool
	go hasRun.Store(true)
	write := writerOf(0)
	for end := time.Now().Add(5 * time.Second); !hasRun.Load() && time.Now().Before(end); {
		_, err = write(fd, batch)
		netlab.Must(t, err)
	}
	equal(t, "another goroutine has run", hasRun.Load(), true)
	netlab.Must(t, peer.Wait())
}
