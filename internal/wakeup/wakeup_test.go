package wakeup

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSignalTicksOnlyWhenItWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began = time.Now()
		due := NewSignal()
		var passes atomic.Int64
		go func() {
			for due.Tick(t.Context(), time.Minute) {
				passes.Add(1)
				time.Sleep(time.Second)
			}
		}()
		after := func(pause time.Duration, when string, want int64) {
			t.Helper()
			time.Sleep(pause)
			synctest.Wait()
			if got := passes.Load(); got != want {
				t.Errorf("%s: got %d passes, want %d", when, got, want)
			}
		}
		after(time.Hour+20*time.Second, "no signal", 0)
		due.Send()
		after(39*time.Second, "before the tick", 0)
		due.Send()
		after(time.Second, "at the tick", 1)
		after(time.Hour, "two signals for one pass", 1)
		due.Send()
		after(time.Minute, "the next signal", 2)
		due.Send()
		after(time.Hour, "a signal during a pass", 3)
	})
}
