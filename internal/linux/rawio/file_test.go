package rawio

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func pipe(t *testing.T, flags int) (r, w *os.File) {
	var fds [2]int
	if err := unix.Pipe2(fds[:], unix.O_CLOEXEC|flags); err != nil {
		t.Fatal(err)
	}
	r = os.NewFile(uintptr(fds[0]), "reader")
	w = os.NewFile(uintptr(fds[1]), "writer")
	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	return r, w
}

// nearEdge returns a size around one byte, a page, a pipe, or several pipes.
func nearEdge(random *rand.Rand) int {
	return []int{1, 4 << 10, 64 << 10, 256 << 10}[random.IntN(4)] - 1 + random.IntN(3)
}

func TestFileKeepsEachByte(t *testing.T) {
	for name, open := range map[string]func() (r, w io.ReadWriteCloser){
		"non-blocking":  func() (r, w io.ReadWriteCloser) { return pipe(t, unix.O_NONBLOCK) },
		"blocking":      func() (r, w io.ReadWriteCloser) { return pipe(t, 0) },
		"no descriptor": func() (r, w io.ReadWriteCloser) { return net.Pipe() },
	} {
		r, w := open()
		from := Wrap(r)
		to := Wrap(w)
		if isRaw := from.raw != nil; isRaw != (name == "non-blocking") {
			t.Fatalf("%s: raw calls: %t", name, isRaw)
		}
		buf := make([]byte, 1<<20)
		want := make([]byte, 2*longRunBytes)
		_, _ = rand.NewChaCha8([32]byte{}).Read(want)
		go func() {
			defer w.Close()
			random := rand.New(rand.NewPCG(1, 0))
			for rest := bytes.NewBuffer(want); rest.Len() > 0; {
				piece := rest.Next(nearEdge(random))
				if n, err := to.Write(piece); n != len(piece) || err != nil {
					t.Errorf("%s: wrote %d of %d bytes: %v", name, n, len(piece), err)
				}
			}
		}()
		random := rand.New(rand.NewPCG(2, 0))
		var got []byte
		var err error
		for err == nil {
			var n int
			n, err = from.Read(buf[:nearEdge(random)])
			got = append(got, buf[:n]...)
		}
		if !errors.Is(err, io.EOF) || !bytes.Equal(got, want) {
			t.Errorf("%s: got %d bytes and %v, want the same %d bytes and EOF", name, len(got), err, len(want))
		}
	}
}

func TestWaitsOfAFileEnd(t *testing.T) {
	r, w := pipe(t, unix.O_NONBLOCK)
	from := Wrap(r)
	buf := make([]byte, 4<<20)
	_ = r.SetDeadline(time.Now().Add(time.Millisecond))
	if _, err := from.Read(buf); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a read with a deadline: %v", err)
	}
	_ = r.SetDeadline(time.Time{})
	go func() {
		_, _ = from.Read(make([]byte, 1))
		r.Close()
	}()
	if n, err := Wrap(w).Write(buf); n == 0 || n == len(buf) || !errors.Is(err, unix.EPIPE) {
		t.Errorf("the reader has gone: wrote %d bytes, %v; want a part and EPIPE", n, err)
	}
}
