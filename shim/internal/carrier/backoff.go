package carrier

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"mknet/internal/wakeup"
	"mknet/shim/transport"
)

// Delays between attempts. They are short enough for a link to carry packets within a
// second after the peer's return.
const (
	firstDelay  = 20 * time.Millisecond
	maxDelay    = 400 * time.Millisecond
	dialTimeout = time.Second // of one attempt to connect, not of the handshake
)

// Delays between dials that find no agent. A booting child's agent may listen at any moment, and such a dial
// costs little. So the delay is a small share of the time without an agent, and reaches maxDelay after 100 s.
const (
	firstDialDelay = 5 * time.Millisecond
	dialDelayShare = 250
)

// Delays between dials that can each leak a socket in both kernels, as on the multikernel
// transport. A step grows by a quarter, so a link comes back about a quarter of its outage
// after the peer.
const (
	firstLeakyDelay = 100 * time.Millisecond
	maxLeakyDelay   = 10 * time.Second
)

// backoff spaces attempts. Its jitter keeps the shims of one host from dialling at the same
// time. The zero value is ready.
type backoff struct {
	leaky bool
	next  time.Duration
}

func (b *backoff) reset() { b.next = 0 }

// delay returns a random time from half of the step to the whole step.
func (b *backoff) delay() time.Duration {
	step := max(b.next, firstDelay)
	b.next = min(2*step, maxDelay)
	if b.leaky {
		step = max(step, firstLeakyDelay)
		b.next = min(step+step/4, maxLeakyDelay)
	}
	return jitter(step)
}

func jitter(step time.Duration) time.Duration { return step/2 + rand.N(step/2+1) }

// beforeDial returns the pause after an attempt that has ended with err. connected is how long its
// session lasted, and away how long there has been none.
func (b *backoff) beforeDial(err error, connected, away time.Duration) time.Duration {
	switch {
	case b.leaky:
	case errors.As(err, new(*transport.DialError)):
		return jitter(min(max(away/dialDelayShare, firstDialDelay), maxDelay))
	case reconfigures(err) && connected > time.Second:
		return 0
	}
	return b.delay()
}

// wait waits for the next attempt. It returns false if ctx ended.
func (b *backoff) wait(ctx context.Context) bool { return wakeup.Sleep(ctx, b.delay()) }
