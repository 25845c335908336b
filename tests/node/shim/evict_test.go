package shim

import (
	"io"
	"net"
	"strconv"
	"syscall"
	"testing"

	"mknet/internal/wakeup"
	"mknet/shim/mkshim"
	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// takeovers are the calls that take a child away from its shim. Each returns after mknetd has answered.
var takeovers = map[string]func(*testing.T, *guest){
	"ATTACH": func(t *testing.T, g *guest) {
		request := api.AttachRequest{Sandbox: g.sandbox, Nonce: g.bind(t), Queues: 1}
		_, queues, err := g.n.Client(t).Attach(t.Context(), g.ep.Generation, request)
		netlab.Must(t, err)
		netlab.Must(t, queues[0].Close())
	},
	"UNBIND": func(t *testing.T, g *guest) { g.unbind(t) },
	"RELEASE": func(t *testing.T, g *guest) {
		_, err := g.n.Client(t).Release(t.Context(), api.ReleaseRequest{Generation: g.ep.Generation, Sandbox: g.sandbox})
		netlab.Must(t, err)
	},
}

func (s *shim) mustEndWith(t *testing.T, want int) {
	t.Helper()
	if code, said := s.end(t); code != want {
		t.Errorf("mk-shim ended with %d, want %d:\n%s", code, want, said)
	}
}

// mustBeGone does not wait. A zombie has no program any more.
func (s *shim) mustBeGone(t *testing.T) {
	t.Helper()
	if _, err := netlab.Try("readlink", "/proc/"+strconv.Itoa(s.Process.Process.Pid)+"/exe"); err == nil {
		t.Error("mknetd has answered before the end of the old shim")
	}
}

func startConnected(t *testing.T, g *guest, flags ...string) *shim {
	t.Helper()
	g.boot(t)
	s := g.startShim(t, flags...)
	s.waitFor(t, "connected")
	return s
}

// A shim that runs ends by itself, in each state. SIGKILL is for one that cannot.
func testShimEndsWhenItsChildIsTakenAway(t *testing.T, n *node.Node) {
	states := []struct {
		name  string
		code  int
		start func(*testing.T, *guest) *shim
	}{
		{"connected", mkshim.ExitGone, func(t *testing.T, g *guest) *shim { return startConnected(t, g) }},
		{"dialling", mkshim.ExitGone, func(t *testing.T, g *guest) *shim {
			s := g.startShim(t)
			s.waitFor(t, "connecting/unreached")
			return s
		}},
		{"in a handshake", mkshim.ExitGone, func(t *testing.T, g *guest) *shim {
			greeted := wakeup.NewSignal()
			serve(t, g.dir+"/agent.sock", func(c net.Conn) {
				_, _ = c.Read(make([]byte, 1))
				greeted.Send()
				_, _ = io.Copy(io.Discard, c)
			})
			s := g.startShim(t)
			select {
			case <-greeted:
			case <-s.Done:
				t.Fatal("mk-shim has ended before its handshake")
			}
			return s
		}},
		{"paused", 137, func(t *testing.T, g *guest) *shim {
			s := startConnected(t, g)
			netlab.Must(t, s.Pause())
			t.Cleanup(s.Kill)
			return s
		}},
	}
	for _, state := range states {
		for call, takeAway := range takeovers {
			n.Run(t, call+" while "+state.name, func(t *testing.T) {
				g := newGuest(t, n, "c1")
				s := state.start(t, g)
				takeAway(t, g)
				s.mustBeGone(t)
				s.mustEndWith(t, state.code)
			})
		}
	}
}

// This shim runs, but cannot notice anything: mknetd finds no way to a TUN whose namespace has no path.
func testShimThatDoesNotEndIsKilled(t *testing.T, n *node.Node) {
	g := newGuest(t, n, "c1")
	s := startConnected(t, g)
	g.pod.Remove(t)
	g.unbind(t)
	s.mustBeGone(t)
	s.mustEndWith(t, 137)
}

func TestShimEndsAfterTheGraceOfADel(t *testing.T) {
	n := node.New(t, "shimGrace: 1s")
	g := newGuest(t, n, "c1")
	s := startConnected(t, g)
	if _, err := n.Client(t).DeleteEndpoint(t.Context(), g.ep.Generation); api.CodeOf(err) != api.FailedPrecondition {
		t.Fatalf("DEL while the shim lives: got %v, want FAILED_PRECONDITION", err)
	}
	s.mustEndWith(t, mkshim.ExitGone)
	n.WaitGone(t, g.ep)
}

func TestShimsEndInAPurge(t *testing.T) {
	n := node.New(t)
	running := startConnected(t, newGuest(t, n, "running"))
	paused := startConnected(t, newGuest(t, n, "paused"))
	netlab.Must(t, paused.Pause())
	t.Cleanup(paused.Kill)
	n.Stop(t)
	netlab.Run(t, n.Daemon, "purge", "--config", n.Config, "--yes")
	running.mustBeGone(t)
	running.mustEndWith(t, mkshim.ExitGone)
	paused.mustEndWith(t, 137)
}

// The shim sends an UNBIND of its own, while mknetd holds the endpoint's lock and waits for the shim's end.
func testShimIsStoppedDuringAnUnbind(t *testing.T, n *node.Node) {
	for round := range 5 { // the order of the two calls is chance
		n.Run(t, strconv.Itoa(round), func(t *testing.T) {
			g := newGuest(t, n, "c1")
			s := startConnected(t, g)
			c := n.Client(t)
			s.Signal(syscall.SIGTERM)
			netlab.Must(t, c.Unbind(t.Context(), g.ep.Generation, api.UnbindRequest{Sandbox: g.sandbox}))
			if code, said := s.end(t); code != 0 && code != mkshim.ExitGone {
				t.Errorf("mk-shim ended with %d, want 0 or 13:\n%s", code, said)
			}
		})
	}
}
