package carrier

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"mknet/internal/offline"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/pump"
)

// closingChild ends each session with a reason.
type closingChild struct {
	*child
	stop *data.StopError
}

func (c closingChild) Run(ctx context.Context, s *session.Session) error {
	ctx, cancel := context.WithCancelCause(ctx)
	cancel(c.stop)
	return c.child.Run(ctx, s)
}

func TestEndsWithTheAgentsCommand(t *testing.T) {
	for text, want := range map[string]int{"0": 0, "255": 255, "256": -1, "-1": -1, "": -1} {
		d, c := newDaemon(t), newChild(t)
		c.server.Handler = closingChild{c, &data.StopError{Reason: pump.Exited, Text: text}}
		c.serve()
		s := start(t, d, c, nil)
		err := s.end(t)
		last := s.Status()
		got := -1
		if last.ExitStatus != nil {
			got = *last.ExitStatus
		}
		if _, ok := closedWith(err, pump.Exited); !ok || got != want || last.Offline.Cause != offline.Exited {
			t.Errorf("text %q: ended with %v, status %d, %+v; want status %d", text, err, got, last.Offline, want)
		}
	}
}

// A VMM makes its socket after the first dial. A runtime must not go on saying that it is missing.
func TestAnotherKindOfFailedDialIsAnnounced(t *testing.T) {
	var announced []string
	var c *Carrier
	c = New(Config{Changed: func() { announced = append(announced, c.Status().Offline.Text) }})
	for i, kind := range []transport.Kind{transport.NoDevice, transport.NoDevice, transport.Refused, transport.Refused} {
		c.setConnecting(&transport.DialError{Kind: kind, Err: fmt.Errorf("attempt %d", i)})
	}
	if len(announced) != 2 || !strings.Contains(announced[1], "refused") {
		t.Errorf("announced %q, want each kind once", announced)
	}
}

func TestRebootOnMultikernelTakesThreeTries(t *testing.T) {
	d, c := newDaemon(t), newChild(t)
	c.server.Credentials = func() (session.Credentials, error) {
		return session.Credentials{Identity: session.Identity{Sandbox: testSandbox}, Token: testToken, SingleUse: true}, nil
	}
	c.serve()
	agent, err := transport.Parse("vsock://1?transport=multikernel")
	if err != nil {
		t.Fatal(err)
	}
	var dials atomic.Int32
	err = start(t, d, c, func(cfg *Config) {
		copy(cfg.Tokens.current[:], rotationMark(testSandbox))
		cfg.Agent = agent
		cfg.Dial = func(ctx context.Context, _ transport.Address) (net.Conn, error) {
			dials.Add(1)
			return transport.Dial(ctx, c.url)
		}
	}).end(t)
	if !errors.Is(err, ErrRebooted) || dials.Load() != 3 {
		t.Errorf("ended with %v after %d dials, want ErrRebooted after 3", err, dials.Load())
	}
}
