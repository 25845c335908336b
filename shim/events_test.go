package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowReaderGetsTheNewestEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		p := newEventPrinter(w)
		for event := range 1000 {
			p.Print(event)
		}
		begin := time.Now()
		p.Close()
		if took := time.Since(begin); took != eventCloseBudget {
			t.Errorf("Close waited %s for a reader that does not read, want %s", took, eventCloseBudget)
		}
		go func() {
			<-p.done
			_ = w.Close()
		}()
		out, _ := io.ReadAll(r)
		lines := strings.Fields(string(out))
		if len(lines) > eventBacklog+1 || !strings.HasSuffix(string(out), "998\n999\n") {
			t.Errorf("got %v, want the last %d events", lines, eventBacklog)
		}
	})
}
