package session

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/pump"
)

// lagging is a connection whose writer gets the CPU back only long after the peer has read.
type lagging struct{ net.Conn }

func (c lagging) Write(b []byte) (int, error) {
	defer time.Sleep(time.Second)
	return c.Conn.Write(b)
}

func TestAgentExpectsTheSecondLaneBeforeItAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipes()
		a := startAgent(t, p, func(_ *Server, r *recorder) { r.lanes = 2 })
		defer a.stop(t)
		c := testClient(t, nil)
		c.Dial = func(context.Context) (net.Conn, error) {
			c.Dial = p.Dial // the second lane is fast
			ours, theirs := net.Pipe()
			p.conns <- lagging{theirs}
			return ours, nil
		}
		s, err := c.Open(t.Context(), testOffer())
		must(t, err)
		equal(t, "lanes", len(s.Lanes), 2)
		must(t, s.Close())
	})
}

func TestTokenIsKeptBeforeASessionIsDisplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error, 2)
		results <- nil
		results <- errors.New("the token is used")
		a, c := pipeAgent(t, func(s *Server, _ *recorder) {
			creds := Credentials{Identity: testIdentity(t), Token: testToken, SingleUse: true}
			s.Credentials = func() (Credentials, error) { return creds, nil }
			s.KeepToken = func(pump.Token) error { return <-results }
		})
		defer a.stop(t)
		c.NextToken = func() (pump.Token, error) { return NewToken(), nil }
		first, err := c.Open(t.Context(), testOffer())
		must(t, err)
		defer first.Close()
		_, err = c.Open(t.Context(), testOffer())
		says(t, err, "the token is used")
		must(t, echo(first.Lanes[0].Conn))
	})
}
