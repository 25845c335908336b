package job

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
)

// sessions carries frames between two ends until the test ends. Each session breaks after some frames, and loses
// those under way. The host does not hear of that, as behind mk-shim.
func sessions(t *testing.T, host, agent Link, seed uint64) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	random := rand.New(rand.NewPCG(seed, 0))
	running.Go(func() {
		for t.Context().Err() == nil {
			ctx, end := context.WithCancel(t.Context())
			agent.Begin()
			var directions sync.WaitGroup
			for _, ends := range [][2]Link{{host, agent}, {agent, host}} {
				// With a window of frames, each session makes progress in spite of the repeats.
				lossy := &breaking{Link: ends[0], frames: 40 + random.IntN(40), end: end}
				directions.Go(func() {
					if err := Forward(ctx, lossy, ends[1]); errors.Is(err, ErrProtocol) {
						t.Error(err)
					}
				})
			}
			directions.Wait()
			end()
		}
	})
}

// breaking loses each frame after the first ones, and ends its session.
type breaking struct {
	Link
	frames int
	end    func()
}

func (b *breaking) Deliver(ctx context.Context, body []byte) error {
	b.frames--
	if b.frames < 0 {
		b.end()
		return nil
	}
	return b.Link.Deliver(ctx, body)
}

// playAgent takes one job, and calls run with its streams.
func playAgent(t *testing.T, c *Channel, run func(streams map[Kind]*Stream)) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		host, err := c.AcceptHost(t.Context())
		if err != nil {
			return
		}
		defer host.Close()
		defer context.AfterFunc(t.Context(), host.Close)()
		streams := map[Kind]*Stream{}
		for streams[Start] == nil {
			req, stream, err := host.Accept()
			if err != nil {
				return
			}
			streams[req.Kind] = stream
		}
		streams[Start].Reply(Reply{}, nil)
		run(streams)
		streams[Stdout].Close()
		streams[Stderr].Close()
		_, _ = host.Call(t.Context(), Request{Kind: End, Status: 7})
	})
}

func newHost(t *testing.T, cfg Config) *Host {
	cfg.Command = &Command{Args: Texts([]string{"job"})}
	h := NewHost(cfg)
	h.clock.watchSteps = func(context.Context, func()) error { return errors.ErrUnsupported }
	t.Cleanup(h.Close)
	return h
}

// awaitResult is Result with a limit, because a job that has lost a byte waits for it forever.
func awaitResult(t *testing.T, h *Host) (Result, error) {
	t.Helper()
	select {
	case <-h.Done():
	case <-time.After(time.Minute):
		t.Fatal("the job does not end")
	}
	return h.Result()
}

func TestNoByteIsLostOrDoubledInBrokenSessions(t *testing.T) {
	for seed, window := range []int{Window, RingWindow, Window, RingWindow} {
		input := make([]byte, 8<<20)
		_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(input)
		var stdout, stderr bytes.Buffer
		h := newHost(t, Config{Stdin: bytes.NewReader(input), Stdout: &stdout, Stderr: &stderr})
		agent := NewChannel(window)
		sessions(t, h, agent, uint64(seed))
		playAgent(t, agent, func(s map[Kind]*Stream) { _, _ = Copy(io.MultiWriter(s[Stdout], s[Stderr]), s[Stdin]) })
		result, err := awaitResult(t, h)
		if err != nil || result.Status != 7 || !bytes.Equal(stdout.Bytes(), input) || !bytes.Equal(stderr.Bytes(), input) {
			t.Errorf("seed %d: %+v, %v; %d and %d of %d bytes", seed, result, err, stdout.Len(), stderr.Len(), len(input))
		}
	}
}

// failing is an output with an error.
type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }

func TestOnlyAClosedPipeMayLoseBytes(t *testing.T) {
	for want, cfg := range map[string]Config{
		"":                     {Stdout: failing{syscall.EPIPE}},
		"stdout was cut short": {Stdout: failing{syscall.ENOSPC}},
		"input was cut short":  {Stdin: iotest.ErrReader(syscall.EIO)},
	} {
		h := newHost(t, cfg)
		agent := NewChannel(Window)
		sessions(t, h, agent, 0)
		playAgent(t, agent, func(s map[Kind]*Stream) {
			_, _ = Copy(io.Discard, s[Stdin])
			_, _ = s[Stdout].Write([]byte("result"))
		})
		if _, err := awaitResult(t, h); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// greet gives the host the first frame of an agent.
func greet(t *testing.T, h *Host, agent *Channel) {
	agent.Begin()
	buf := make([]byte, MaxFrameBytes)
	if err := h.Deliver(t.Context(), buf[:agent.take(buf)]); err != nil {
		t.Fatal(err)
	}
}

func TestJobDoesNotRunAgainInANewAgent(t *testing.T) {
	h := newHost(t, Config{})
	first := NewChannel(Window)
	ctx, endSession := context.WithCancel(t.Context())
	var session sync.WaitGroup
	first.Begin()
	session.Go(func() { _ = Forward(ctx, h, first) })
	session.Go(func() { _ = Forward(ctx, first, h) })
	playAgent(t, first, func(map[Kind]*Stream) { <-t.Context().Done() })
	<-h.Started()
	endSession()
	session.Wait()
	greet(t, h, NewChannel(Window))
	if _, err := awaitResult(t, h); err == nil || !strings.Contains(err.Error(), "restarted") {
		t.Errorf("got %v, want that the agent has restarted", err)
	}
}

func frame(h header, data []byte) []byte {
	body := make([]byte, headerBytes)
	h.put(body)
	return append(body, data...)
}

func TestWindowBoundsAHostileChild(t *testing.T) {
	c := NewChannel(Window)
	var err error
	offset := uint64(0)
	for ; err == nil && offset <= 2*Window; offset += 1 << 15 {
		err = c.Deliver(t.Context(), frame(header{Window: 1 << 31, From: 1, Offset: offset}, make([]byte, 1<<15)))
	}
	if !errors.Is(err, ErrProtocol) || c.pipe.in.Len() > Window {
		t.Errorf("after %d bytes: %v, and %d are kept", offset, err, c.pipe.in.Len())
	}
}

// FuzzFrames plays a child that sends any three frames.
func FuzzFrames(f *testing.F) {
	hello := frame(header{Flags: flagResume, Window: Window, From: 1}, nil)
	f.Add(hello, frame(header{Window: Window, From: 1}, []byte("bytes")), frame(header{Window: Window, From: 2}, nil))
	f.Add(hello, frame(header{Window: Window, From: 1, Read: 3, Offset: 1<<64 - 2}, []byte("bytes")), hello[1:])
	f.Fuzz(func(t *testing.T, a, b, c []byte) {
		channel := NewChannel(Window)
		buf := make([]byte, MaxFrameBytes)
		for _, body := range [][]byte{a, b, c} {
			if err := channel.Deliver(t.Context(), body); err != nil && !errors.Is(err, ErrProtocol) {
				t.Fatal(err)
			}
			if p := channel.pipe; p != nil {
				_, _ = p.Write([]byte("request"))
				if p.in.Len() > len(a)+len(b)+len(c) {
					t.Fatalf("%d bytes are kept", p.in.Len())
				}
			}
			if n := channel.take(buf); n > 0 {
				if _, _, err := parseFrame(buf[:n]); err != nil {
					t.Fatalf("the host's own frame: %v", err)
				}
			}
		}
	})
}

// muxFrame is a frame of yamux.
func muxFrame(kind, flags, stream byte, data string) []byte {
	return append([]byte{0, kind, 0, flags, 0, 0, 0, stream, 0, 0, byte(len(data) >> 8), byte(len(data))}, data...)
}

func message(text string) string { return "\x00\x00\x00" + string([]byte{byte(len(text))}) + text }

// FuzzStreams plays a child that sends any bytes in correct frames, once the host has asked for the start. The host
// must end, and must keep the child's control characters out of its messages.
func FuzzStreams(f *testing.F) {
	const data, window, syn, ack, fin = 0, 1, 1, 2, 4
	started := muxFrame(data, ack, 9, message("{}"))
	f.Add(bytes.Join([][]byte{
		started, muxFrame(data, ack, 3, "output"), muxFrame(window, fin, 3, ""), muxFrame(window, fin, 5, ""),
		muxFrame(data, syn, 2, message(`{"kind":"denials","ports":[80]}`)),
		muxFrame(data, syn, 4, message(`{"kind":"end","status":3,"error":"\u001b[2J"}`)),
	}, nil))
	f.Add(muxFrame(data, ack, 9, message(`{"error":"no\u001b"}`)))
	f.Add(append(muxFrame(data, ack, 7, message("{}")+"questions for the clock"), started...))
	f.Add(append(started, muxFrame(data, syn, 2, "\xff\xff\xff\xff")...))
	f.Fuzz(func(t *testing.T, stream []byte) {
		h := newHost(t, Config{Denials: func(context.Context, []uint16) string { return "none" }})
		greet(t, h, &Channel{id: 1, window: Window})
		buf := make([]byte, MaxFrameBytes)
		for asked := []byte{}; !bytes.Contains(asked, []byte(`"start"`)); {
			n, _ := h.Next(t.Context(), buf)
			asked = append(asked, buf[headerBytes:n]...)
		}
		stream = stream[:min(len(stream), MaxFrameBytes-headerBytes)]
		if err := h.Deliver(t.Context(), frame(header{Window: Window, From: 1}, stream)); err != nil {
			t.Fatal(err)
		}
		awaitRead(h.Channel)
		h.Close()
		result, err := awaitResult(t, h)
		text := result.Cause
		if err != nil {
			text += strings.ReplaceAll(err.Error(), "\n", "")
		}
		if strings.ContainsFunc(text, func(c rune) bool { return c < ' ' }) {
			t.Errorf("the user would see %q", text)
		}
	})
}

// awaitRead returns when the streams have taken all bytes, or have failed. A child can also stall them.
func awaitRead(c *Channel) {
	for range 1000 {
		c.mu.Lock()
		unread := c.pipe.err == nil && c.pipe.in.Len() > 0
		c.mu.Unlock()
		time.Sleep(20 * time.Microsecond)
		if !unread {
			return
		}
	}
}
