package session

import (
	"context"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mdlayher/vsock"

	"mknet/spec/pump"
)

func TestSixteenHandshakesOfEachKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipes()
		startAgent(t, p, nil)
		for range 2 { // the slots come back
			for _, port := range []uint32{1024, 1023} {
				p.peer = &vsock.Addr{ContextID: 2, Port: port}
				for i := 1; i <= 17; i++ {
					conn, err := p.Dial(t.Context())
					must(t, err)
					equal(t, fmt.Sprintf("peer %d from port %d is served", i, port), isOpen(conn), i <= 16)
				}
			}
			time.Sleep(DefaultTimeout + 1)
		}
	})
}

func TestLinksOfAnAgentAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := pipeAgent(t, nil)
		open := func(link int) (*Session, error) {
			offer := testOffer()
			offer.Link = fmt.Sprint("mkn", link)
			return c.Open(t.Context(), offer)
		}
		for link := range 16 {
			_, err := open(link)
			must(t, err)
		}
		again, err := open(0)
		must(t, err)
		_, err = open(16)
		says(t, err, "16 links have sessions")
		must(t, again.Close())
		synctest.Wait()
		_, err = open(16)
		must(t, err)
	})
}

func TestSlowHandshakeDoesNotDisplaceALaterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := pipeAgent(t, nil)
		slow, err := c.connect(t.Context())
		must(t, err)
		later, err := c.Open(t.Context(), testOffer())
		must(t, err)
		_, err = c.configure(t.Context(), slow, testOffer())
		says(t, err, "a later connection has it")
		must(t, echo(later.Conn))
	})
}

// answering is a Handler with a fixed ack.
type answering struct {
	*recorder
	ack pump.Ack
}

func (a answering) Configure(context.Context, pump.LinkConfig) (pump.Ack, error) { return a.ack, nil }

func ackWith(lanes int, noIPv6 string) pump.Ack {
	return pump.Ack{Lanes: lanes, Windows: slices.Repeat(testOffer().Windows, lanes), NoIPv6: noIPv6}
}

func credentials(c Credentials, err error) func() (Credentials, error) {
	return func() (Credentials, error) { return c, err }
}

func TestAgentLogsItsOwnProblems(t *testing.T) {
	once := Credentials{Identity: testIdentity(t), Token: testToken, SingleUse: true}
	for want, edit := range map[string]func(*Server, *recorder){
		"read our identity: EOF":    func(s *Server, _ *recorder) { s.Credentials = credentials(once, io.EOF) },
		"malformed hello":           func(s *Server, _ *recorder) { s.Credentials = credentials(Credentials{}, nil) },
		"no place to keep the next": func(s *Server, _ *recorder) { s.Credentials = credentials(once, nil) },
		"2 lanes and 2 windows":     func(s *Server, r *recorder) { s.Handler = answering{r, ackWith(2, "")} },
	} {
		runBubble(t, want, func(t *testing.T) {
			a, c := pipeAgent(t, edit)
			c.NextToken = func() (pump.Token, error) { return NewToken(), nil }
			_, err := c.Open(t.Context(), testOffer())
			equal(t, "success", err == nil, false)
			synctest.Wait()
			says(t, a.log.String(), want)
		})
	}
}

// failingListener fails once, and then accepts.
type failingListener struct {
	*pipes
	err error
}

func (l *failingListener) Accept() (net.Conn, error) {
	if err := l.err; err != nil {
		l.err = nil
		return nil, err
	}
	return l.pipes.Accept()
}

func TestAgentOutlastsAShortageOfResources(t *testing.T) {
	for _, errno := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ECONNABORTED, syscall.ENOBUFS} {
		runBubble(t, errno.Error(), func(t *testing.T) {
			p := newPipes()
			began := time.Now()
			a := startAgent(t, &failingListener{p, errno}, nil)
			_, err := testClient(t, p.Dial).Open(t.Context(), testOffer())
			must(t, err)
			if pause := time.Since(began); pause < time.Millisecond || pause >= time.Second {
				t.Errorf("the agent has paused for %s: it must neither spin nor outlast a dial", pause)
			}
			a.stop(t)
			says(t, a.log.String(), "accept: "+errno.Error())
		})
	}
}

func TestStrangersGetNoAnswerAndFewLogLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, c := pipeAgent(t, nil)
		for _, step := range []struct {
			after        time.Duration
			peers, lines int
			suppressed   string
		}{
			{0, 12, 10, ""},
			{875 * time.Millisecond, 1, 0, ""},
			{125 * time.Millisecond, 2, 1, "suppressed=3"},
			{2 * time.Second, 2, 2, "suppressed=1"},
			{time.Hour, 11, 10, ""},
		} {
			time.Sleep(step.after)
			for range step.peers {
				conn, err := c.Dial(t.Context())
				must(t, err)
				must(t, write(conn, []byte("GET / HTTP")))
				answer, err := io.ReadAll(conn)
				must(t, err)
				equal(t, "answer", string(answer), "")
			}
			synctest.Wait()
			equal(t, "lines", strings.Count(a.log.String(), "peer=pipe"), step.lines)
			counts := regexp.MustCompile(`suppressed=\S+`).FindAllString(a.log.String(), -1)
			equal(t, "counts", strings.Join(counts, " "), step.suppressed)
			a.log.Reset()
		}
	})
}
