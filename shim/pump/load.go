package pump

import (
	"runtime"
	"sync/atomic"
	"time"

	"mknet/internal/wakeup"
)

// A session is busy while it carries busyBytes in a busyPeriod, which is 1 MiB a second. The rate is
// low, because 3 MiB a second in small packets already take the whole CPU of an emulated child.
const (
	busyBytes  = 256 << 10
	busyPeriod = 250 * time.Millisecond
)

// load says whether a session is busy.
type load struct {
	busy  atomic.Bool
	bytes atomic.Int64  // since watchLoad has looked
	rose  wakeup.Signal // bytes has reached busyBytes
}

// note counts bytes that the session has sent or received.
func (l *load) note(bytes int) {
	total := l.bytes.Add(int64(bytes))
	if total < busyBytes || l.busy.Load() {
		return
	}
	l.rose.Send()
	if before := total - int64(bytes); before < busyBytes {
		runtime.Gosched() // on one thread, watchLoad would wait for megabytes
	}
}

// watchLoad follows the load until the session ends. An idle session has no timer for that.
func (s *session) watchLoad() {
	if s.cfg.Idle.Busy == nil || s.cfg.MaxMessageBytes > 0 {
		return
	}
	for {
		s.load.bytes.Store(0)
		s.load.rose.Clear()
		began := time.Now()
		select {
		case <-s.load.rose:
		case <-s.done:
			return
		}
		if time.Since(began) <= busyPeriod {
			s.stayBusy()
		}
	}
}

// stayBusy returns after the first quiet period.
func (s *session) stayBusy() {
	end := s.cfg.Idle.Busy()
	defer end()
	s.load.busy.Store(true)
	defer s.load.busy.Store(false)
	tick := time.NewTicker(busyPeriod)
	defer tick.Stop()
	for s.load.bytes.Swap(0) >= busyBytes {
		select {
		case <-tick.C:
		case <-s.done:
			return
		}
	}
}
