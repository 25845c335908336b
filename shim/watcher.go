package main

import (
	"os"
	"time"

	"mknet/internal/link/offline"
	"mknet/shim/internal/carrier"
	"mknet/shim/mkshim"
	"mknet/spec/api"
	"mknet/spec/pump"
)

// watcher keeps the last status of run, and prints each one with --events.
type watcher struct {
	last    mkshim.Status
	printer *eventPrinter // nil without --events
}

func newWatcher(o options) *watcher {
	w := &watcher{last: mkshim.Status{Sandbox: o.sandbox, Agent: o.agent}}
	if o.events {
		w.printer = newEventPrinter(os.Stdout)
	}
	return w
}

func (w *watcher) note(s mkshim.Status) {
	w.last = s
	if w.printer != nil {
		w.printer.Print(s)
	}
}

// end waits for the events. It adds the last one if run has failed before the shim began.
func (w *watcher) end(err error) {
	if w.printer == nil {
		return
	}
	if err != nil && w.last.State != carrier.Leaving {
		s := w.last
		s.State = carrier.Leaving
		s.Since = time.Now()
		s.Offline = api.Offline{Cause: offline.Failed, Text: pump.Printable(err.Error())}
		s.LastError = err.Error()
		w.note(s)
	}
	w.printer.Close()
}
