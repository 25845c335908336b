package compat

import (
	"log/slog"
	"testing"
	"time"

	"mknet/spec/api"
)

// slowText runs when an attribute is formatted.
type slowText func()

func (s slowText) String() string { s(); return "" }

func TestReaderDoesNotDelayTheLog(t *testing.T) {
	events := NewEvents()
	log := slog.New(events)
	log.Info("endpoint", "event", "created", "text", slowText(func() {
		logged := make(chan struct{})
		go func() {
			log.Info("endpoint", "event", "deleted")
			close(logged)
		}()
		select {
		case <-logged:
		case <-time.After(5 * time.Second):
			t.Error("the log waits while a reader's events are formatted")
		}
	}))
	events.List(api.EventsAfter{})
}
