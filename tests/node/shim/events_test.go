package shim

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/shim/session"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestEventsFollowTheState(t *testing.T) {
	n := node.New(t)
	g := newGuest(t, n, "c1")
	s := g.startShim(t)
	s.waitFor(t, "connecting/unreached")
	g.boot(t)
	s.waitFor(t, "connected")
	g.agent.Kill()
	s.waitFor(t, "connecting/unreached")
	if shown := netlab.Run(t, n.Shim, "stats", "-o", "json"); !strings.Contains(shown, `"cause": "unreached"`) {
		t.Errorf("mk-shim stats does not show the cause:\n%s", shown)
	}
	netlab.Must(t, s.Stop())
	want := "[joining connecting connecting/unreached connected connecting/unreached leaving]"
	// The lost session and the failed dial after it have the same cause.
	states := slices.CompactFunc(s.events(t), func(a, b event) bool { return a.String() == b.String() })
	if got := fmt.Sprint(states); got != want {
		t.Errorf("the events are %s, want %s", got, want)
	}

	for _, reader := range []string{"gone", "stuck"} {
		t.Run("the reader is "+reader, func(t *testing.T) {
			r, w, err := os.Pipe()
			netlab.Must(t, err)
			defer r.Close()
			defer w.Close()
			size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
			netlab.Must(t, err)
			_, err = w.Write(make([]byte, size))
			netlab.Must(t, err)
			if reader == "gone" {
				netlab.Must(t, r.Close())
			}
			g.renew(t)
			g.boot(t)
			cmd := g.shimCommand()
			cmd.Stdout = w
			p := start(t, g.dir+"/shim.log", cmd)
			g.waitOnline(t)
			netlab.Must(t, p.Stop())
		})
	}
}

func testRebootIsNoAuthenticationFailure(t *testing.T, n *node.Node) {
	g := newGuest(t, n, "c1")
	mustEnd := func(what string, s *shim, want int, last string) {
		t.Helper()
		code, said := s.end(t)
		rebooted := strings.Contains(said, "the child has rebooted")
		failed := strings.Contains(said, "authentication failed")
		if code != want || rebooted != (want == 11) || failed != (want == 8) || !strings.Contains(said, "new token") {
			t.Errorf("%s: exit code %d, want %d:\n%s", what, code, want, said)
		}
		s.waitFor(t, last)
	}
	g.boot(t)
	s := g.startShim(t)
	s.waitFor(t, "connected")
	g.boot(t)
	mustEnd("the shim that replaced the token", s, 11, "leaving/rebooted")
	mustEnd("a later shim", g.startShim(t), 11, "leaving/rebooted")
	netlab.Must(t, session.ReplaceTokenFile(g.token()+".next", session.NewToken()))
	mustEnd("a shim with a stale next token", g.startShim(t), 11, "leaving/rebooted")

	replaced, err := session.LoadToken(g.token())
	netlab.Must(t, err)
	g.renew(t)
	g.boot(t)
	netlab.Must(t, session.ReplaceTokenFile(g.token(), replaced))
	mustEnd("a token of the boot before", g.startShim(t), 8, "leaving/failed")
	netlab.Must(t, session.ReplaceTokenFile(g.token(), session.NewToken()))
	mustEnd("another token", g.startShim(t), 8, "leaving/failed")

	// The stale next token is still there, and must not hide this boot's reboot.
	g.renew(t)
	g.boot(t)
	s = g.startShim(t)
	g.waitOnline(t)
	g.boot(t)
	mustEnd("the next boot's shim", s, 11, "leaving/rebooted")
}
