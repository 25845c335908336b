package job

import (
	"bytes"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// behindSocket returns the shim's Link to a host in another process.
func behindSocket(t *testing.T, host Link) Link {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	var ends [2]SocketLink
	for i, fd := range pair {
		file := os.NewFile(uintptr(fd), "job")
		conn, err := net.FileConn(file)
		file.Close()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		ends[i] = NewSocketLink(conn)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = Forward(t.Context(), ends[0], host) })
	running.Go(func() { _ = Forward(t.Context(), host, ends[0]) })
	return ends[1]
}

// unevenReader ends its reads around the sizes of a page, a frame and a copy.
type unevenReader struct {
	rest   *bytes.Reader
	random *rand.Rand
}

func (r unevenReader) Read(b []byte) (int, error) {
	edges := []int{16, 4 << 10, MaxFrameBytes - headerBytes, copyBytes}
	size := edges[r.random.IntN(len(edges))] - 15 + r.random.IntN(18)
	return r.rest.Read(b[:min(size, len(b))])
}

func TestSocketLinkLosesNoByteInBrokenSessions(t *testing.T) {
	for seed, window := range []int{Window, RingWindow} {
		input := make([]byte, 8<<20)
		_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(input)
		stdin := unevenReader{bytes.NewReader(input), rand.New(rand.NewPCG(uint64(seed), 0))}
		var stdout bytes.Buffer
		h := newHost(t, Config{Stdin: stdin, Stdout: &stdout})
		agent := NewChannel(window)
		sessions(t, behindSocket(t, h), agent, uint64(seed))
		playAgent(t, agent, func(s map[Kind]*Stream) { _, _ = Copy(s[Stdout], s[Stdin]) })
		if _, err := awaitResult(t, h); err != nil || !bytes.Equal(stdout.Bytes(), input) {
			t.Errorf("window %d: %v; got %d bytes, want the same %d", window, err, stdout.Len(), len(input))
		}
	}
}
