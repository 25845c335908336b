package attack

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/process"
)

// startControl prepares one busy process for each that a flood keeps busy inside the endpoint. A real
// child runs mk-agent on its own CPUs, but here it takes the host's. mk-shim gets no such
// counterpart, because the host does pay for it.
func (e end) startControl(t *testing.T) []*process.Process {
	control := []*process.Process{e.start(t, "idle")}
	if e.kind == "child" {
		control = append(control, e.start(t, "idle"))
	}
	return control
}

// during lets stopped processes run for one window.
func (l *lab) during(t *testing.T, bytes *atomic.Int64, window time.Duration, running ...*process.Process) felt {
	for _, p := range running {
		p.Signal(syscall.SIGCONT)
		defer p.Signal(syscall.SIGSTOP)
	}
	return l.feel(t, bytes, window)
}

// compare fails if a flood leaves a neighbour clearly less throughput than its control does.
//
// It is a sequential sign test: rounds go on until the good or the bad ones have a clear lead. So other
// work on the machine costs rounds, and does not decide. If two of three rounds are good, one run in
// a million fails. If one of five is good, one run in 4,000 passes.
func (l *lab) compare(t *testing.T, bytes *atomic.Int64, flood *process.Process, control []*process.Process) (effect string) {
	const (
		window            = 150 * time.Millisecond
		goodShare         = 0.8
		goodLead, badLead = 6, 20
	)
	var shares, slower []float64
	lead, connects := 0, 0
	for lead < goodLead && lead > -badLead && !t.Failed() {
		quiet, loud := l.during(t, bytes, window, control...), l.during(t, bytes, window, flood)
		share := loud.perSecond / max(quiet.perSecond, 1)
		if share >= goodShare {
			lead++
		} else {
			lead--
		}
		connects += len(loud.connects)
		shares, slower = append(shares, share), append(slower, float64(median(loud.connects))/float64(median(quiet.connects)))
	}
	if lead == -badLead {
		t.Errorf("the neighbour has %.2f of its throughput beside the control, want %.1f; all rounds: %.2f", median(shares), goodShare, shares)
	}
	return fmt.Sprintf("%d of %d connections, throughput x%.2f, connect time x%.1f", connects, connects, median(shares), median(slower))
}
