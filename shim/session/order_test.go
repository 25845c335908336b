package session

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"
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
