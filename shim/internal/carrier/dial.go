package carrier

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"mknet/shim/transport"
)

var errNoAnswer = errors.New("the VMM does not answer")

// dialer connects to the agent. It keeps a dial through a VMM's socket open until the VMM answers, because
// vhost-device-vsock 0.3 stops working if it cannot write that answer. A slow or paused child would stay offline.
type dialer struct {
	agent   transport.Address
	connect func(context.Context, transport.Address) (net.Conn, error)
	// giveUp is the end of the shim's own time limit, if it has one.
	giveUp time.Time

	// patience grows with each unanswered dial, so that a child which is silent for a day costs under 50 sockets.
	patience   time.Duration
	unanswered []context.CancelFunc
	running    sync.WaitGroup
}

type dialResult struct {
	conn net.Conn
	err  error
}

func (d *dialer) dial(ctx context.Context) (net.Conn, error) {
	if strings.HasPrefix(d.agent.String(), "hvsock:") {
		return d.dialVMM(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return d.connect(ctx, d.agent)
}

func (d *dialer) dialVMM(ctx context.Context) (net.Conn, error) {
	limit := d.patience
	if !d.giveUp.IsZero() {
		limit = min(limit, time.Until(d.giveUp))
	}
	limit = max(limit, dialTimeout)
	waiting, stopWaiting := context.WithTimeout(ctx, limit)
	defer stopWaiting()

	open, hangUp := context.WithCancel(context.WithoutCancel(ctx))
	answer := make(chan dialResult)
	d.running.Go(func() {
		defer hangUp()
		conn, err := d.connect(open, d.agent)
		select {
		case answer <- dialResult{conn, err}:
		case <-waiting.Done():
			if err == nil {
				_ = conn.Close() // nothing was sent
			}
		}
	})
	select {
	case result := <-answer:
		return result.conn, result.err
	case <-waiting.Done():
	}
	d.unanswered = append(d.unanswered, hangUp)
	d.patience = limit + limit/4
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return nil, &transport.DialError{Address: d.agent, Kind: transport.TimedOut, Err: errNoAnswer}
}

// reset closes the unanswered dials. If a later one has led to a session, the VMM has lost them.
func (d *dialer) reset() {
	for _, hangUp := range d.unanswered {
		hangUp()
	}
	d.running.Wait()
	d.unanswered = nil
	d.patience = 0
}
