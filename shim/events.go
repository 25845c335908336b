package main

import (
	"encoding/json"
	"io"
	"time"
)

const (
	// eventBacklog is how many events wait for a slow reader. If more come, the oldest are dropped,
	// because the newest one has the current state.
	eventBacklog = 64
	// eventCloseBudget is how long the last events may wait for the reader.
	eventCloseBudget = 2 * time.Second
)

// eventPrinter writes lines of JSON in the background, for a reader that may be slow or gone. Only one goroutine at a
// time may call its methods.
type eventPrinter struct {
	queue chan any
	done  chan struct{}
}

// newEventPrinter returns an eventPrinter for out. Close it.
func newEventPrinter(out io.Writer) *eventPrinter {
	p := &eventPrinter{queue: make(chan any, eventBacklog), done: make(chan struct{})}
	go func() {
		defer close(p.done)
		for event := range p.queue {
			_ = json.NewEncoder(out).Encode(event) // the reader may be gone
		}
	}()
	return p
}

// Print queues an event. It never waits.
func (p *eventPrinter) Print(event any) {
	if len(p.queue) == eventBacklog {
		select {
		case <-p.queue:
		default: // the reader has just taken them all
		}
	}
	p.queue <- event
}

// Close waits until all events are written, at most for eventCloseBudget. Call it just before the
// process ends, because nothing else ends a write to a full pipe.
func (p *eventPrinter) Close() {
	close(p.queue)
	select {
	case <-p.done:
	case <-time.After(eventCloseBudget):
	}
}
