// Package wakeup lets a loop wait for its next pass, until its context ends.
package wakeup

import (
	"context"
	"time"
)

// Signal wakes one goroutine. All signals that come while it works count as one.
type Signal chan struct{}

// NewSignal returns a signal that was not sent yet.
func NewSignal() Signal { return make(Signal, 1) }

// Send never blocks.
func (s Signal) Send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Clear takes back a signal that was sent.
func (s Signal) Clear() {
	select {
	case <-s:
	default:
	}
}

// Wait returns true after all channels were closed or sent a value, and false if ctx ends.
func Wait(ctx context.Context, all ...<-chan struct{}) bool {
	for _, c := range all {
		select {
		case <-c:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Sleep returns true after the pause, and false if ctx ends first.
func Sleep(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-ctx.Done():
		return false
	}
}

var began = time.Now()

// Tick is Sleep until the next multiple of period. So all loops of a process wake together, which costs less than
// each by itself.
func Tick(ctx context.Context, period time.Duration) bool {
	return Sleep(ctx, period-time.Since(began)%period)
}

// Tick waits for the signal, and then for the next multiple of period. So a loop rests while it has nothing to do, and
// otherwise runs exactly when a poll would. A pass that leaves work sends the signal itself.
func (s Signal) Tick(ctx context.Context, period time.Duration) bool {
	if !Wait(ctx, s) || !Tick(ctx, period) {
		return false
	}
	s.Clear() // the coming pass also serves the signals since then
	return true
}
