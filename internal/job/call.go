package job

import (
	"context"
	"sync"

	"mknet/spec/pump"
)

// If the peer reads nothing, yamux waits without a deadline to close or reset a stream, and it leaks a stream if its
// opening times out. So each request runs in a goroutine that its caller can leave behind. That goroutine ends with
// the Peer at the latest. Requests of one kind take turns, which bounds the streams that a deaf peer can fill.

// turns has a lock for each kind of request.
type turns struct {
	mu    sync.Mutex
	taken map[Kind]chan struct{}
}

// take waits for the turn of a kind, until ctx ends. You may call release twice.
func (t *turns) take(ctx context.Context, kind Kind) (release func(), _ error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	t.mu.Lock()
	if t.taken[kind] == nil {
		t.taken[kind] = make(chan struct{}, 1)
	}
	turn := t.taken[kind]
	t.mu.Unlock()
	select {
	case turn <- struct{}{}:
		return sync.OnceFunc(func() { <-turn }), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// RefusedError has the Error of a Reply.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }

// answer is the result of a request.
type answer struct {
	reply      Reply
	connection *Stream // only for Connect
	err        error
}

// Call sends a request, and waits for its reply. It returns when ctx ends, but the peer may still get the request.
func (p *Peer) Call(ctx context.Context, req Request) (Reply, error) {
	got := p.ask(ctx, req)
	return got.reply, got.err
}

func (p *Peer) ask(ctx context.Context, req Request) answer {
	release, err := p.turns.take(ctx, req.Kind)
	if err != nil {
		return answer{err: err}
	}
	answers := make(chan answer)
	go p.exchange(ctx, req, release, answers)
	select {
	case got := <-answers:
		return got
	case <-ctx.Done():
		return answer{err: context.Cause(ctx)}
	}
}

// exchange runs one request in its turn. It ends the stream, unless the caller takes it as a connection.
func (p *Peer) exchange(ctx context.Context, req Request, releaseTurn func(), answers chan<- answer) {
	defer releaseTurn()
	deliver := func(got answer) bool {
		select {
		case answers <- got:
			return true
		case <-ctx.Done():
			return false
		}
	}
	s, err := p.open(ctx, req)
	if err != nil {
		deliver(answer{err: err})
		return
	}
	if req.Kind == Connect {
		releaseTurn() // a server with a full backlog must not delay the clients of other ports
	}
	reply, err := s.readReply(ctx)
	switch {
	case err != nil:
		deliver(answer{err: err})
		s.Abort()
	case req.Kind == Connect:
		taken := deliver(answer{connection: s})
		if !taken {
			s.Abort()
		}
	default:
		deliver(answer{reply: reply})
		s.Close()
	}
}

// readReply returns a *RefusedError for a Reply with an Error.
func (s *Stream) readReply(ctx context.Context) (Reply, error) {
	defer interruptAtEnd(ctx, s.raw.SetReadDeadline)()
	var reply Reply
	if err := readMessage(s, s.peer.messageBytes, &reply); err != nil {
		return Reply{}, err
	}
	if reply.Error != "" {
		return Reply{}, &RefusedError{pump.Printable(reply.Error)}
	}
	return reply, nil
}
