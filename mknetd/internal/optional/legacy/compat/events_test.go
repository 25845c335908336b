package compat

import (
	"errors"
	"io"
	"log/slog"
	"strconv"
	"testing"

	"mknet/spec/api"
)

func TestSlowFollowerLearnsWhatItLost(t *testing.T) {
	events := NewEvents()
	log := slog.New(events)
	var got []api.Event
	err := events.Follow(t.Context(), api.EventsAfter{Instance: "an earlier mknetd", Seq: 99}, func(line any) error {
		switch got = append(got, line.(api.Event)); len(got) {
		case 1:
			for i := range keptEvents + 5 {
				log.Debug("endpoint", "event", "created", "n", i)
				log.Info("no event")
			}
		case keptEvents + 2:
			return io.EOF
		}
		return nil
	})
	if !errors.Is(err, io.EOF) || got[0].What != "started" || got[1].Kind != api.EventLost || got[1].Details["events"] != "5" {
		t.Fatalf("got %+v, %v; want the start, then 5 lost events", got[:2], err)
	}
	for i, ev := range got[2:] {
		if ev.Seq != uint64(i+7) || ev.Details["n"] != strconv.Itoa(i+5) {
			t.Fatalf("event %d is out of order: %+v", i, ev)
		}
	}
}

// A full ring takes more than all other live data of an empty node.
func TestRingGrowsWithItsEvents(t *testing.T) {
	if room := cap(NewEvents().ring); room > 16 {
		t.Errorf("the ring has room for %d events before the second one", room)
	}
}
