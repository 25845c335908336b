package events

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
		p := NewPrinter(w)
		for event := range 1000 {
			p.Print(event)
		}
		begin := time.Now()
		p.Close()
		if took := time.Since(begin); took != closeBudget {
			t.Errorf("Close waited %s for a reader that does not read, want %s", took, closeBudget)
		}
		go func() {
			<-p.done
			_ = w.Close()
		}()
		out, _ := io.ReadAll(r)
		if lines := strings.Fields(string(out)); len(lines) > backlog+1 || !strings.HasSuffix(string(out), "998\n999\n") {
			t.Errorf("got %v, want the last %d events", lines, backlog)
		}
	})
}
