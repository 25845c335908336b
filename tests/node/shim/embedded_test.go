package shim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"mknet/shim/mkshim"
	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// embedded is a call of mkshim.Run in this process.
type embedded struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error
	status atomic.Pointer[mkshim.Status]
}

func (g *guest) embed(t *testing.T, edits ...func(*mkshim.Config)) *embedded {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	e := &embedded{cancel: cancel, done: make(chan struct{})}
	e.status.Store(&mkshim.Status{})
	cfg := mkshim.Config{
		Endpoint: api.Selector{Attachment: g.ep.Attachment}, Sandbox: g.sandbox, Agent: g.url(), TokenFile: g.token(),
		Socket: g.n.Socket, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		OnStatus: func(s mkshim.Status) { e.status.Store(&s) },
	}
	for _, edit := range edits {
		edit(&cfg)
	}
	go func() {
		defer close(e.done)
		e.err = mkshim.Run(ctx, cfg)
	}()
	t.Cleanup(func() {
		cancel()
		<-e.done
	})
	return e
}

func (e *embedded) mustEnd(t *testing.T, want int) {
	t.Helper()
	select {
	case <-e.done:
	case <-time.After(node.Patience):
		t.Fatalf("Run does not return: %+v", e.status.Load())
	}
	if got := mkshim.ExitCode(e.err); got != want {
		t.Fatalf("Run returned %v, which is code %d; want %d", e.err, got, want)
	}
}

func (e *embedded) waitFor(t *testing.T, state string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		if s := e.status.Load(); s.State != state {
			return fmt.Errorf("the status is %+v, want %s", s, state)
		}
		return nil
	})
}

// bootEmbedded returns a child that is online through this process.
func bootEmbedded(t *testing.T, n *node.Node, name string, edits ...func(*mkshim.Config)) (*guest, *embedded) {
	t.Helper()
	g := newGuest(t, n, name)
	g.boot(t)
	e := g.embed(t, edits...)
	e.waitFor(t, "connected")
	g.waitOnline(t)
	return g, e
}

func (g *guest) mustShowConnected(t *testing.T) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		shown := netlab.Run(t, g.n.Daemon, "endpoints", "--config", g.n.Config)
		for line := range strings.Lines(shown) {
			if strings.Contains(line, g.ep.Address.String()) && strings.Contains(line, "connected") {
				return nil
			}
		}
		return fmt.Errorf("%s is not connected:\n%s", g.ep.Address, shown)
	})
}

func (g *guest) unbind(t *testing.T) {
	t.Helper()
	if bound := g.n.Endpoint(t, g.ep.Generation).Binding; bound != nil {
		netlab.Must(t, g.n.Client(t).Unbind(t.Context(), g.ep.Generation, api.UnbindRequest{Sandbox: bound.Sandbox}))
	}
}

// Whatever happens to one child, its neighbour in the same process keeps its first session. The node
// also demands that Run leaves no goroutine and no descriptor.
func TestChildrenOfOneProcessAreIndependent(t *testing.T) {
	n := node.New(t, "shimGrace: 1s")
	neighbour, neighbours := bootEmbedded(t, n, "neighbour", func(c *mkshim.Config) { c.StatusEvery = 50 * time.Millisecond })
	neighbour.mustShowConnected(t)

	t.Run("cancel", func(t *testing.T) {
		g, e := bootEmbedded(t, n, "cancel")
		e.cancel()
		e.mustEnd(t, 0)
		if b := n.Endpoint(t, g.ep.Generation).Binding; b != nil {
			t.Errorf("the endpoint is still bound: %+v", b)
		}
	})
	t.Run("DEL", func(t *testing.T) {
		g, e := bootEmbedded(t, n, "del")
		if err := n.Del(t, g.ep); node.CodeOf(err) != 11 {
			t.Fatalf("DEL beside a shim: %v, want code 11", err)
		}
		e.mustSayGone(t, mkshim.ExitGone)
		n.WaitDeleted(t, g.ep)
	})
	for _, state := range []string{"connected", "connecting"} {
		begin := func(t *testing.T, name string) (*guest, *embedded) {
			g, e := bootEmbedded(t, n, name+"-"+state)
			if state == "connecting" {
				g.agent.Kill()
				e.waitFor(t, state)
			}
			return g, e
		}
		t.Run("UNBIND while "+state, func(t *testing.T) {
			g, e := begin(t, "unbind")
			g.unbind(t)
			e.mustSayGone(t, mkshim.ExitGone)
			if b := n.Endpoint(t, g.ep.Generation).Binding; b != nil {
				t.Errorf("the endpoint is bound again: %+v", b)
			}
		})
		t.Run("successors while "+state, func(t *testing.T) {
			g, first := begin(t, "successor")
			second := g.embed(t)
			first.mustEnd(t, mkshim.ExitGone)
			if state == "connecting" {
				g.startAgent(t)
			}
			second.waitFor(t, "connected")
			g.mustShowConnected(t)
			g.startShim(t).waitFor(t, "connected")
			second.mustEnd(t, mkshim.ExitGone)
			g.waitOnline(t)
			g.mustShowConnected(t)
		})
	}
	t.Run("reboot", func(t *testing.T) {
		g, e := bootEmbedded(t, n, "reboot")
		g.boot(t)
		e.mustEnd(t, mkshim.ExitRebooted)
		g.mustBeOffline(t, "rebooted")
		g.renew(t)
		g.boot(t)
		g.embed(t).waitFor(t, "connected")
		g.waitOnline(t)
	})
	t.Run("the TUN is deleted under the runtime's own BIND", func(t *testing.T) {
		g := newGuest(t, n, "nonce")
		g.boot(t)
		nonce := g.bind(t)
		e := g.embed(t, func(c *mkshim.Config) {
			c.Endpoint = api.Selector{Generation: g.ep.Generation}
			c.Nonce = nonce
		})
		e.waitFor(t, "connected")
		g.pod.Run(t, "ip", "link", "del", "eth0")
		g.waitOnline(t)
	})

	neighbour.waitOnline(t)
	netlab.Eventually(t, node.Patience, func() error {
		if c := neighbours.status.Load().Counters; c.Sessions != 1 || c.RxPackets < 2 {
			return fmt.Errorf("the neighbour has %+v, want one session with both pings", c)
		}
		return nil
	})
	n.Stop(t)
	netlab.Run(t, n.Daemon, "purge", "--config", n.Config, "--yes")
	neighbours.mustSayGone(t, mkshim.ExitGone)
}

func (g *guest) bind(t *testing.T) (nonce string) {
	t.Helper()
	request := api.BindRequest{Selector: api.Selector{Generation: g.ep.Generation}, Sandbox: g.sandbox}
	reply, err := g.n.Client(t).Bind(t.Context(), request, nil)
	netlab.Must(t, err)
	return reply.Nonce
}

// mustBeOffline waits until mknetd has the cause from the shim.
func (g *guest) mustBeOffline(t *testing.T, cause string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		reply, err := g.n.Client(t).Counters(t.Context(), g.ep.Generation)
		if reply.Offline.Cause != cause {
			return errors.Join(err, fmt.Errorf("mknetd has %+v, want the cause %q", reply.Offline, cause))
		}
		return nil
	})
}
