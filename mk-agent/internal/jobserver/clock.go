package jobserver

import (
	"errors"
	"sync"

	"mknet/internal/job"
	"mknet/mk-agent/internal/clock"
	"mknet/mk-agent/internal/machine"
)

var errKeepsClock = errors.New("the child keeps its own time")

// followClock sets the clock, and lets it follow the host in a goroutine of requests. It reports whether it does so.
func (s *Server) followClock(stream *job.Stream, requests *sync.WaitGroup) bool {
	if !machine.OwnsClock() || s.hasStarted() {
		stream.Reply(job.Reply{}, errKeepsClock)
		stream.Close()
		return false
	}
	host := job.AcceptClock(stream)
	local := &clock.Kernel{}
	if err := clock.Set(local, host); err != nil {
		s.log.Warn("cannot measure the host's time", "err", err)
		host.Close()
		return false
	}
	requests.Go(func() {
		defer host.Close()
		if err := clock.Follow(local, host); err != nil {
			s.log.Warn("the clock no longer follows the host", "err", err)
		}
	})
	return true
}

func (s *Server) hasStarted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.host != nil
}
