package shutdown

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyARecentSignalEndsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Request
		relayed := 0
		r.Relay(func() { relayed++ })
		slowReader := func() error {
			time.Sleep(2 * ReaderPatience)
			return nil
		}
		for _, age := range []time.Duration{survivalTime, 0, survivalTime + 1, 0, time.Hour} {
			r.Record(syscall.SIGHUP)
			time.Sleep(age)
			r.ForgetSurvived()
			if err := r.Await(slowReader); (err == nil) != (age > survivalTime) {
				t.Errorf("%s after the signal: %v", age, err)
			}
		}
		if relayed != 5 {
			t.Errorf("%d of 5 signals were relayed", relayed)
		}
	})
}
