package pump

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"mknet/internal/job"
	wire "mknet/spec/pump"
)

type fakeJob struct {
	in, out chan []byte
	err     error // of Deliver
	begun   atomic.Int32
}

func newFakeJob() *fakeJob { return &fakeJob{in: make(chan []byte, 1), out: make(chan []byte)} }

func (j *fakeJob) Begin() { j.begun.Add(1) }

func (j *fakeJob) Next(ctx context.Context, buf []byte) (int, error) {
	select {
	case body := <-j.out:
		return copy(buf, body), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (j *fakeJob) Deliver(_ context.Context, body []byte) error {
	j.in <- bytes.Clone(body)
	return j.err
}

func TestJobFramesNeedNoCredit(t *testing.T) {
	for name, key := range map[string]*Key{"plain": nil, "sealed": {1}} {
		runBubble(t, name, func(t *testing.T) {
			a, b := bubbleStream(t)
			jobs := []*fakeJob{newFakeJob(), newFakeJob()}
			for end, conn := range []net.Conn{a, b} {
				cfg := config()
				cfg.Job = jobs[end]
				cfg.Grant = []wire.Window{smallestWindow}
				cfg.Granted = cfg.Grant
				q, _ := newBubbleTun(t, false)
				start(t, cfg, []device{q}, []Lane{{Conn: conn, Send: key, Receive: key}})
			}
			for i, size := range []int{1, 65535, 65535, 65535, 2} {
				for end, from := range jobs {
					from.out <- payload(size, byte(i+1))
					equal(t, "body", <-jobs[1-end].in, payload(size, byte(i+1)))
				}
			}
			equal(t, "calls of Begin", jobs[0].begun.Load(), 1)
		})
	}
}

func TestJobFramesThatEndTheSession(t *testing.T) {
	noJob := &wire.FrameError{Type: wire.Job, LengthBytes: 4, Problem: "this lane has no job"}
	for _, tt := range []struct {
		name          string
		hasJob        bool
		lane          int
		deliver, want error
	}{
		{"no job", false, 0, nil, &ProtocolError{0, noJob}},
		{"latency lane", true, 1, nil, &ProtocolError{1, noJob}},
		{"malformed body", true, 0, job.ErrProtocol, &ProtocolError{0, job.ErrProtocol}},
		{"the network outlives the job's process", true, 0, io.ErrClosedPipe, context.Canceled},
	} {
		runBubble(t, tt.name, func(t *testing.T) {
			link := newFakeJob()
			link.err = tt.deliver
			r, peers, _, _ := alone(t, func(c *Config, _ []Lane) {
				if tt.hasJob {
					c.Job = link
				}
			})
			peers[tt.lane].send(t, wire.Append(nil, wire.Job, []byte("abc")))
			synctest.Wait()
			r.stop(nil)
			equal(t, "end", r.wait(t), tt.want)
		})
	}
}
