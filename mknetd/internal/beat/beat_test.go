package beat

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestJobsThatBeginApartWakeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start = time.Now()
		early := Next(time.Second)
		time.Sleep(930 * time.Millisecond)
		late := Next(100 * time.Millisecond)
		if a, b := <-early, <-late; !a.Equal(b) || a.Sub(start) != time.Second {
			t.Errorf("woke after %s and %s, want 1s twice", a.Sub(start), b.Sub(start))
		}
		if again := <-Next(time.Second); again.Sub(start) != 2*time.Second {
			t.Errorf("woke again after %s, want 2s", again.Sub(start))
		}
	})
}
