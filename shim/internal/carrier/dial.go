package carrier

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mknet/shim/session"
	"mknet/shim/transport"
)

var errNoAnswer = errors.New("the child or its VMM does not answer")

// openDialShare spaces the dials to a silent child by a tenth of its silence. A day then costs about 100 sockets.
const openDialShare = 10

// dialer connects to the agent. It keeps a dial through a VMM's socket open until the VMM answers, because
// vhost-device-vsock 0.3 stops working if it cannot write that answer. A slow or paused child would stay offline.
type dialer struct {
	agent   transport.Address
	connect func(context.Context, transport.Address) (net.Conn, error)

	open    []openDial // the oldest first
	running sync.WaitGroup
	slow    atomic.Bool // the child has accepted a dial too late
}

// openDial has timed out, and still waits for its answer.
type openDial struct {
	began  time.Time
	ended  func() bool
	hangUp func()
}

type dialResult struct {
	conn net.Conn
	err  error
}

func (d *dialer) dial(ctx context.Context) (net.Conn, error) {
	limited, cancel := context.WithTimeout(ctx, d.timeout())
	defer cancel()
	if !strings.HasPrefix(d.agent.String(), "hvsock:") {
		return d.connect(limited, d.agent)
	}
	d.open = slices.DeleteFunc(d.open, func(o openDial) bool { return o.ended() })
	if d.isDue() {
		answer := make(chan dialResult)
		attempt := d.start(limited, answer)
		select {
		case result := <-answer:
			return result.conn, result.err
		case <-limited.Done():
			d.open = append(d.open, attempt)
		}
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return nil, &transport.DialError{Address: d.agent, Kind: transport.TimedOut, Err: errNoAnswer}
}

// timeout is short, because a VMM can lose a dial. A child that is only slow gets as long as for a handshake.
func (d *dialer) timeout() time.Duration {
	if d.slow.Load() {
		return session.DefaultTimeout
	}
	return dialTimeout
}

// isDue reports whether it is time for another dial. The open ones are not enough, because a VMM can lose them.
func (d *dialer) isDue() bool {
	if len(d.open) == 0 {
		return true
	}
	last := d.open[len(d.open)-1].began
	return time.Since(last) >= last.Sub(d.open[0].began)/openDialShare
}

// start begins a dial that outlives ctx. An answer after the end of ctx is dropped.
func (d *dialer) start(ctx context.Context, answer chan<- dialResult) openDial {
	dialling, hangUp := context.WithCancel(context.WithoutCancel(ctx))
	d.running.Go(func() {
		defer hangUp()
		conn, err := d.connect(dialling, d.agent)
		select {
		case answer <- dialResult{conn, err}:
		case <-ctx.Done():
			if err == nil {
				d.slow.Store(true)
				_ = conn.Close() // nothing was sent
			}
		}
	})
	return openDial{
		began:  time.Now(),
		ended:  func() bool { return dialling.Err() != nil },
		hangUp: hangUp,
	}
}

// closeOpen ends the open dials. If a later one has led to a session, the VMM has lost them.
func (d *dialer) closeOpen() {
	for _, o := range d.open {
		o.hangUp()
	}
	d.running.Wait()
	d.open = nil
	d.slow.Store(false)
}
