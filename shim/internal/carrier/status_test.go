package carrier

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"mknet/internal/link/offline"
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

func TestOnlyNewCausesAreAnnounced(t *testing.T) {
	announced := false
	c := New(Config{Changed: func() { announced = true }})
	for i, step := range []struct {
		err   error
		cause string
		isNew bool
	}{
		{nil, "", true},
		{&data.PeerClosedError{Reason: pump.Reconfigure}, "", false},
		{session.ErrTimeout, offline.Unreached, true},
		{session.ErrClosed, offline.Unreached, false},
		{&data.PeerClosedError{Reason: pump.Shutdown}, offline.Stopped, true},
		{session.ErrClosed, offline.Stopped, false},
		{&session.RefusedError{Text: "mtu 1"}, offline.Link, true},
		{&session.RefusedError{Text: "mtu 1"}, offline.Link, false},
		{&session.RefusedError{Text: "mtu 2"}, offline.Link, true},
		{&data.PeerClosedError{Reason: pump.LocalFault}, offline.Link, true},
	} {
		announced = false
		c.setConnecting(step.err)
		equal(t, fmt.Sprint("cause of step ", i), c.Status().Offline.Cause, step.cause)
		equal(t, fmt.Sprint("announcement of step ", i), announced, step.isNew)
	}
	for err, cause := range map[error]string{
		nil: "", ErrRebooted: offline.Rebooted,
		&pump.MismatchError{Field: pump.SandboxGeneration}: offline.Rebooted,
		&pump.MismatchError{Field: pump.Sandbox}:           offline.Failed,
	} {
		equal(t, fmt.Sprint("end with ", err), offlineAtEnd(err).Cause, cause)
	}
}

func TestReasonsThatEndTheShim(t *testing.T) {
	for reason := range pump.Reason(10) {
		equal(t, reason.String(), fatal(&data.PeerClosedError{Reason: reason}), reason == 2 || reason == 3 || reason == 8)
	}
}

func TestDualStackChildIsOfferedIPv6(t *testing.T) {
	d := newDaemon(t)
	d.ep.IPv6.Address = netip.MustParseAddr("fd00:30::2")
	c := newChild(t)
	c.serve()
	s := start(t, d, c, nil)
	c.ping(t)
	s.stop(t)
	c.halt()
	equal(t, "status", s.Status().Address6, "fd00:30::2/128")
	equal(t, "offer", fmt.Sprint(c.config.Address6, c.config.Gateway6), "fd00:30::2/128 fe80::1")
}
