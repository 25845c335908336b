// Package events prints lines of JSON for a reader that may be slow or gone.
package events

import (
	"encoding/json"
	"io"
	"time"
)

const (
	// backlog is how many events wait for a slow reader. If more come, the oldest are dropped,
	// because the newest one has the current state.
	backlog = 64
	// closeBudget is how long the last events may wait for the reader.
	closeBudget = 2 * time.Second
)

// Printer writes events in the background. Only one goroutine at a time may call its methods.
type Printer struct {
	queue chan any
	done  chan struct{}
}

// NewPrinter returns a Printer for out. Close it.
func NewPrinter(out io.Writer) *Printer {
	p := &Printer{queue: make(chan any, backlog), done: make(chan struct{})}
	go func() {
		defer close(p.done)
		for event := range p.queue {
			_ = json.NewEncoder(out).Encode(event) // the reader may be gone
		}
	}()
	return p
}

// Print queues an event. It never waits.
func (p *Printer) Print(event any) {
	if len(p.queue) == backlog {
		select {
		case <-p.queue:
		default: // the reader has just taken them all
		}
	}
	p.queue <- event
}

// Close waits until all events are written, at most for closeBudget. Call it just before the
// process ends, because nothing else ends a write to a full pipe.
func (p *Printer) Close() {
	close(p.queue)
	select {
	case <-p.done:
	case <-time.After(closeBudget):
	}
}
