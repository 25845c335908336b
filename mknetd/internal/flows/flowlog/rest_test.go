package flowlog

import (
	"testing"
	"testing/synctest"
	"time"

	"mknet/mknetd/internal/kernel/datapath/flowring"
)

// countedRing counts the readings of the ring.
type countedRing struct {
	Kernel
	peeks int
}

func (c *countedRing) Peek(f func(*flowring.Record)) uint64 {
	c.peeks++
	return c.Kernel.Peek(f)
}

func TestRingIsReadOnlyWhileAnEndpointIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, 1)
		all := l.endpoints
		l.endpoints = nil
		ring := &countedRing{Kernel: l.kernel}
		l.history.kernel = ring
		after := func(pause time.Duration, f func()) {
			time.Sleep(pause)
			synctest.Wait()
			l.mu.Lock()
			defer l.mu.Unlock()
			f()
		}
		go l.Run(t.Context())
		after(sweepEvery+time.Second, func() { ring.peeks = 0 })
		after(2*sweepEvery, func() {
			if ring.peeks > 2 {
				t.Errorf("got %d readings without endpoints, want only those of two sweeps", ring.peeks)
			}
			l.endpoints = all
		})
		l.legend, _ = l.Watch(&all[0], ownRules)
		for _, silence := range []time.Duration{time.Second, 2 * sweepEvery} {
			after(silence, func() { l.send(0, 1) })
			after(drainEvery, func() {
				if l.kernel.freed != uint64(l.sent) {
					t.Errorf("a record after %s of silence is still in the ring", silence)
				}
			})
		}
	})
}
