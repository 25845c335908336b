package resolver

import (
	"testing"
	"time"
)

func TestOnlyRepeatsOfABusyPodLackARecord(t *testing.T) {
	var r repeats
	for i, step := range []struct {
		owner  byte
		name   string
		second int64
		want   int
	}{
		{1, "usual", 1, fullRecords},
		{1, "usual", 1, 0},
		{1, "new", 1, 1},
		{1, "usual", 1, 1},
		{2, "usual", 1, fullRecords},
		{1, "usual", 2, fullRecords},
	} {
		got := 0
		for range 2 * fullRecords {
			if r.admit([16]byte{step.owner}, recordKey{name: step.name}, time.Unix(step.second, 0)) {
				got++
			}
		}
		if got != step.want {
			t.Errorf("step %d, %+v: %d records", i, step, got)
		}
	}
}
