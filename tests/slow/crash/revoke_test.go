package crash

import (
	"context"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// mknetd dies after it has recorded that a runtime has lost its child, and before it has replaced
// the TUN. The old queue must stop working all the same.
func TestKilledBeforeItTakesTheTun(t *testing.T) {
	suite.Slow(t)
	t.Setenv("MKNET_PROGRAMS", crashPrograms(t))
	n := node.New(t, "auditInterval: 0s")
	c := n.Client(t)
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	sandbox := endpoint.Sandbox{ID: "s1", Generation: "g1"}
	bind := func() api.AttachRequest {
		bound, err := c.Bind(t.Context(), api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: sandbox}, nil)
		netlab.Must(t, err)
		return api.AttachRequest{Sandbox: sandbox, Nonce: bound.Nonce, Queues: 1}
	}
	attach := func(req api.AttachRequest) *os.File {
		_, queues, err := c.Attach(t.Context(), ep.Generation, req)
		netlab.Must(t, err)
		t.Cleanup(func() { queues[0].Close() })
		return queues[0]
	}
	dieDuring := func(point string, call func(context.Context)) {
		n.Stop(t)
		n.Start(t, "MKNET_CRASH="+point)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			call(ctx)
		}()
		n.WaitDead(t)
		cancel()
		<-ended
		n.Start(t)
	}
	mustFail := func(after string, queue *os.File) {
		if _, err := queue.Write(make([]byte, 38)); !errors.Is(err, unix.EBADFD) {
			t.Errorf("write to the old queue after %s: got %v, want EBADFD", after, err)
		}
	}
	mustBeWhole := func(after string) {
		if degraded := n.List(t)[0].Degraded; len(degraded) > 0 {
			t.Errorf("the restart after %s has left the endpoint degraded: %v", after, degraded)
		}
	}

	first := attach(bind())
	req := bind()
	dieDuring("engine.successor-recorded", func(ctx context.Context) { _, _, _ = c.Attach(ctx, ep.Generation, req) })
	second := attach(req)
	mustFail("the repeated ATTACH", first)

	// This time it dies between the old TUN and the new one.
	req = bind()
	dieDuring("links.tun-removed", func(ctx context.Context) { _, _, _ = c.Attach(ctx, ep.Generation, req) })
	mustFail("half a replacement", second)
	mustBeWhole("half an ATTACH")

	// Another sandbox's BIND replaces the TUN too, if the last carrier lives but has closed its queue.
	netlab.Must(t, attach(req).Close())
	sandbox.Generation = "g2"
	dieDuring("links.tun-removed", func(ctx context.Context) {
		_, _ = c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: sandbox}, nil)
	})
	mustBeWhole("half a BIND")
	third := attach(bind())

	dieDuring("engine.unbind-recorded", func(ctx context.Context) { _ = c.Unbind(ctx, ep.Generation, api.UnbindRequest{Sandbox: sandbox}) })
	mustFail("the restart", third)
}
