package job

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const (
	muxSYN = 1
	muxACK = 2
)

// deafChild sends frames of yamux, and never confirms a byte of the host. It needs synctest.
type deafChild struct {
	t      *testing.T
	host   *Host
	offset uint64
}

func dataFrame(flags byte, stream uint32, data string) []byte {
	head := binary.BigEndian.AppendUint32([]byte{0, muxData, 0, flags}, stream)
	return append(binary.BigEndian.AppendUint32(head, uint32(len(data))), data...)
}

func (c *deafChild) send(data []byte) {
	body := frame(header{Window: RingWindow, From: 1, Offset: c.offset}, data)
	if err := c.host.Deliver(c.t.Context(), body); err != nil {
		c.t.Fatal(err)
	}
	c.offset += uint64(len(data))
	synctest.Wait()
}

// The host's streams, in the order of their opening.
const (
	clockStream      = 7
	startStream      = 9
	connectionStream = 11
)

// blocked is a standard stream that waits for the end of the test.
type blocked struct{ end <-chan struct{} }

func (b blocked) Write(data []byte) (int, error) { return b.Read(data) }

func (b blocked) Read([]byte) (int, error) {
	<-b.end
	return 0, io.ErrClosedPipe
}

// newDeafChild takes a job with blocked streams, and one connection.
func newDeafChild(t *testing.T) (*deafChild, *Stream) {
	stdio := blocked{t.Context().Done()}
	c := &deafChild{t: t, host: newHost(t, Config{Stdin: stdio, Stdout: stdio, Stderr: stdio})}
	c.send(nil)
	for stream := uint32(1); stream < clockStream; stream += 2 {
		c.send(dataFrame(muxACK, stream, ""))
	}
	c.send(dataFrame(muxACK, clockStream, message("{}")))
	c.send(dataFrame(muxACK, startStream, message("{}")))
	connected := make(chan *Stream, 1)
	go func() {
		s, _ := c.host.Connect(t.Context(), 80)
		connected <- s
	}()
	synctest.Wait()
	c.send(dataFrame(muxACK, connectionStream, message("{}")))
	return c, <-connected
}

// requestAll makes each kind of request, and checks that none outlasts its time.
func requestAll(t *testing.T, h *Host, port uint16) {
	for kind, request := range map[Kind]func(context.Context){
		Signal:    func(ctx context.Context) { _ = h.Signal(ctx, syscall.SIGUSR1) },
		Resize:    func(ctx context.Context) { _ = h.Resize(ctx, Size{Rows: 1}) },
		Connect:   func(ctx context.Context) { _, _ = h.Connect(ctx, port) },
		Servers:   func(ctx context.Context) { h.WatchServers(ctx, func([]uint16) {}) },
		Localhost: func(context.Context) { _ = h.SetLocalhost([]uint16{port}) },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), Patience)
		began := time.Now()
		request(ctx)
		cancel()
		if waited := time.Since(began); waited > Patience {
			t.Errorf("%s has waited for %s", kind, waited)
		}
	}
}

// The numbers of the host's lasting streams, and of its kinds of requests.
const (
	lasting = 5
	kinds   = 5
)

// afterManyRequests returns a deaf child that has got each request many times.
func afterManyRequests(t *testing.T) *deafChild {
	c, connection := newDeafChild(t)
	go func() { // this upload fills the queue to the child
		for range 200 {
			_, _ = connection.Write(make([]byte, 1024))
		}
	}()
	synctest.Wait()
	for round := range uint16(100) {
		requestAll(t, c.host, 1000+round)
	}
	if open := c.host.agent.mux.NumStreams(); open > lasting+kinds {
		t.Fatalf("%d streams are open, want at most %d", open, lasting+kinds)
	}
	return c
}

func TestDeafChildBlocksNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { afterManyRequests(t).host.Close() })
}

func TestConnectionKeepsTheBytesBeforeItsEnd(t *testing.T) {
	for name, c := range map[string]struct {
		flags   []byte
		isReset bool
	}{
		"reset":           {[]byte{muxRST}, true},
		"FIN":             {[]byte{muxFIN}, false},
		"FIN, then reset": {[]byte{muxFIN, muxRST}, false},
		"reset, then FIN": {[]byte{muxRST, muxFIN}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			child, connection := newDeafChild(t)
			const pieces = 20
			piece := bytes.Repeat(dataFrame(muxRST, connectionStream, ""), 1000) // data that looks like headers
			for range pieces {
				child.send(dataFrame(0, connectionStream, string(piece)))
			}
			for _, flags := range c.flags {
				for _, b := range dataFrame(flags, connectionStream, "") {
					child.send([]byte{b})
				}
			}
			child.host.Close() // a slow client reads after the job's end
			got, err := io.ReadAll(connection)
			if !bytes.Equal(got, bytes.Repeat(piece, pieces)) || (err != nil) != c.isReset {
				t.Errorf("%s: got %d of %d bytes, and %v", name, len(got), pieces*len(piece), err)
			}
		})
	}
}
