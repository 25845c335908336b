package carrier

import (
	"context"
	"math/rand/v2"
	"time"
)

// Delays between attempts. They are short enough for a link to carry packets within a
// second after the peer's return.
const (
	firstDelay  = 20 * time.Millisecond
	maxDelay    = 400 * time.Millisecond
	dialTimeout = time.Second // of one attempt to connect, not of the handshake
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
	return step/2 + rand.N(step/2+1)
}

// wait waits for the next attempt. It returns false if ctx ended.
func (b *backoff) wait(ctx context.Context) bool {
	t := time.NewTimer(b.delay())
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
