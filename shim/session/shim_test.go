package session

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"mknet/internal/job"
	data "mknet/shim/pump"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// someJob is a job that no test runs.
type someJob struct{ job.Link }

func withIPv6(offer pump.LinkConfig) pump.LinkConfig {
	offer.Address6 = netip.MustParsePrefix("fd00:30::2/128")
	offer.Gateway6 = endpoint.ChildGateway6
	return offer
}

func TestJobNeedsBothEndsAndTheFirstLink(t *testing.T) {
	for name, tt := range map[string]struct {
		shim, agent job.Link
		link        string
		version     uint16
		want        [2]job.Link // of the two pumps
	}{
		"neither":     {nil, nil, "mkn0", 2, [2]job.Link{}},
		"only shim":   {someJob{}, nil, "mkn0", 2, [2]job.Link{}},
		"only agent":  {nil, someJob{}, "mkn0", 2, [2]job.Link{}},
		"both":        {someJob{}, someJob{}, "mkn0", 3, [2]job.Link{someJob{}, someJob{}}},
		"second link": {someJob{}, someJob{}, "mkn10", 3, [2]job.Link{someJob{}, nil}},
	} {
		runBubble(t, name, func(t *testing.T) {
			a, c := pipeAgent(t, func(s *Server, _ *recorder) { s.Job = tt.agent })
			c.Job = tt.shim
			offer := testOffer()
			offer.Link = tt.link
			ours, err := c.Open(t.Context(), offer)
			must(t, err)
			for end, s := range []*Session{ours, <-a.running} {
				equal(t, "version", s.Version, tt.version)
				equal(t, "job", s.pumpConfig(0, nil).Job, tt.want[end])
				equal(t, "rotated", s.Rotated, false)
			}
			c.NeedsJob = true
			_, err = c.Open(t.Context(), offer)
			equal(t, "a shim that needs the job succeeds", err == nil, tt.version == 3)
		})
	}
}

func TestEachEndConfiguresItsPump(t *testing.T) {
	dual := withIPv6(testOffer())
	for name, tt := range map[string]struct {
		offer          pump.LinkConfig
		noIPv6, reason string // of the handler, and of the sessions
		shim6, agent6  netip.Prefix
	}{
		"IPv4":               {offer: testOffer(), noIPv6: "off"},
		"dual stack":         {offer: dual, shim6: dual.Address6, agent6: netip.MustParsePrefix("::/0")},
		"child without IPv6": {offer: dual, noIPv6: "off", reason: "off"},
	} {
		runBubble(t, name, func(t *testing.T) {
			windows := []pump.Window{{Bytes: 256 << 10, Messages: 1024}}
			ack := pump.Ack{VnetHdr: true, Offloads: 1, Lanes: 1, Windows: windows, NoIPv6: tt.noIPv6}
			a, c := pipeAgent(t, func(s *Server, r *recorder) { s.Handler = answering{r, ack} })
			ours, err := c.Open(t.Context(), tt.offer)
			must(t, err)
			for s, want := range map[*Session]data.Config{
				ours: {
					LocalOffloads: 0x6f, PeerOffloads: 1, Grant: tt.offer.Windows[0], Granted: ack.Windows[0],
					AllowedSource: tt.offer.Address.Addr(), AllowedSource6: tt.shim6,
				},
				<-a.running: {
					LocalOffloads: 1, PeerOffloads: 0x6f, Grant: ack.Windows[0], Granted: tt.offer.Windows[0],
					AllowedSource6: tt.agent6,
				},
			} {
				want.MTUBytes = 1400
				want.DeadAfter = 5 * time.Second
				want.MaxMessageBytes = 4028
				equal(t, s.role.String(), s.pumpConfig(4028, nil), want)
				equal(t, "reason", s.Ack.NoIPv6, tt.reason)
			}
		})
	}
}

func TestShimChecksTheAck(t *testing.T) {
	for name, tt := range map[string]struct {
		version uint16
		offer   pump.LinkConfig
		ack     pump.Ack
		noIPv6  string
		err     error
	}{
		"needless reason": {2, testOffer(), ackWith(1, "off"), "", nil},
		"too many lanes":  {2, testOffer(), ackWith(2, ""), "", pump.ErrMalformedConfig},
		"no lanes":        {2, testOffer(), pump.Ack{}, "", pump.ErrMalformedConfig},
	} {
		runBubble(t, name, func(t *testing.T) {
			agent := newModelAgent(t)
			done := agent.expectShim(tt.offer)
			agent.shake(tt.version, testToken[:])
			equal(t, "IPv6 is offered", bytes.Contains(agent.configure(tt.ack), []byte(`6":`)), false)
			s, err := done()
			is(t, err, tt.err)
			equal(t, "open", isOpen(agent.conn), err == nil)
			if err == nil {
				reason, _, _ := strings.Cut(s.Ack.NoIPv6, ":")
				equal(t, "reason", reason, tt.noIPv6)
			}
		})
	}
}

func TestErrorsAboutSingleUseTokens(t *testing.T) {
	for _, once := range []bool{false, true} {
		l, dial := unixListener(t)
		a := startAgent(t, l, func(s *Server, _ *recorder) {
			s.Credentials = credentials(Credentials{Identity: testIdentity(t), Token: testToken, SingleUse: once}, nil)
		})
		c := testClient(t, dial)
		c.NextToken = func() (pump.Token, error) { return NewToken(), syscall.ENOSPC }
		_, err := c.Open(t.Context(), testOffer())
		equal(t, "needs a next token", errors.Is(err, ErrNextToken) && errors.Is(err, syscall.ENOSPC), once)
		c.Token[31] ^= 1
		_, err = c.Open(t.Context(), testOffer())
		is(t, err, ErrAuthentication)
		equal(t, "hints at a reboot", errors.As(err, new(*UnusedTokenError)), once)
		a.stop(t)
	}
}

type shortWriter struct{}

func (shortWriter) Write(b []byte) (int, error) { return len(b) - 1, nil }

func TestKindsOfErrors(t *testing.T) {
	for _, err := range []error{
		io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, net.ErrClosed, syscall.ECONNRESET, syscall.EPIPE, syscall.ENOTCONN,
	} {
		is(t, classify(err), ErrClosed)
	}
	for _, err := range []error{nil, syscall.EIO, &pump.RefusedError{Reason: pump.RefusedMalformed}} {
		equal(t, "classify", classify(err), err)
		equal(t, "close", ignoreClosed(err), err)
	}
	must(t, ignoreClosed(net.ErrClosed))
	is(t, write(shortWriter{}, []byte("hello")), io.ErrShortWrite)
	for err, want := range map[error]pump.Refusal{
		new(pump.MismatchError): 1, ErrAuthentication: 2, pump.ErrMalformedMessage: 3, pump.ErrMalformedConfig: 3,
		pump.ErrMalformedHello: 0, ErrTimeout: 0, ErrClosed: 0,
	} {
		reason, sent := refusalFor(err)
		equal(t, err.Error(), []any{reason, sent}, []any{want, want != 0})
	}
}
