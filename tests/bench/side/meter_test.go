package side

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLongPauseIsAStall(t *testing.T) {
	const window = 400 * time.Millisecond
	for pause, want := range map[time.Duration]bool{0: false, 50 * time.Millisecond: false, 200 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			var m meter
			result := make(chan Transfer)
			go func() { result <- m.watch(window) }()
			time.Sleep(pause + time.Microsecond)
			for range window / time.Millisecond {
				m.bytes.Add(1)
				time.Sleep(time.Millisecond)
			}
			got := <-result
			if got.Stalled != want || got.Bytes != float64((window-pause).Milliseconds()) {
				t.Errorf("pause of %s: %+v, want stalled %t and a byte for each other millisecond", pause, got, want)
			}
		})
	}
}
