package sandbox

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/job/exitstatus"
	"mknet/internal/job/shutdown"
)

// passedOn are the signals that reach the command through its parent.
var passedOn = []os.Signal{
	unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM,
}

const (
	// groupDelay is the time in which a signal to a process group has reached all of our processes.
	groupDelay = 50 * time.Millisecond
	// grace is the time to clean up after a signal that no command has taken.
	grace = 2 * time.Second
)

// Notify catches the signals that are meant for the command. Ignored ones stay ignored, so that nohup works.
func Notify() chan os.Signal {
	caught := make(chan os.Signal, len(passedOn))
	for _, s := range passedOn {
		if !signal.Ignored(s) {
			signal.Notify(caught, s)
		}
	}
	return caught
}

// Signals gives the signals of this process to the command while it runs. Before and after that,
// a signal ends this process, whatever it waits for. mknetd then removes the endpoint by itself.
type Signals struct {
	caught   chan os.Signal
	shutdown *shutdown.Request

	mu      sync.Mutex
	command func(syscall.Signal) // nil if none runs
	last    syscall.Signal
	direct  map[os.Signal]time.Time // when each was last caught
}

// CatchSignals catches signals until Close, and records them in request.
func CatchSignals(request *shutdown.Request) *Signals {
	s := &Signals{caught: Notify(), shutdown: request, direct: map[os.Signal]time.Time{}}
	go func() {
		for got := range s.caught {
			s.mu.Lock()
			s.direct[got] = time.Now()
			s.deliverLocked(got.(syscall.Signal))
			s.mu.Unlock()
		}
	}()
	return s
}

// Forward takes a signal that the user's process in front of sudo has got. Ctrl-C can reach both
// processes, and must count once: many programs quit at the second one.
func (s *Signals) Forward(got syscall.Signal) {
	since := time.Now().Add(-10 * groupDelay) // the way through the other process is the longer one
	time.Sleep(2 * groupDelay)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.direct[got].Before(since) {
		s.deliverLocked(got)
	}
}

func (s *Signals) deliverLocked(got syscall.Signal) {
	s.last = got
	s.shutdown.Record(got)
	if s.command != nil {
		s.command(got)
		return
	}
	time.AfterFunc(grace, func() {
		status := exitstatus.OfSignal(got)
		exitstatus.RepeatInterrupt(status)
		os.Exit(status)
	})
}

// Route sets the receiver of signals, and returns the last signal so far.
func (s *Signals) Route(command func(syscall.Signal)) syscall.Signal {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.command = command
	return s.last
}

// Seen reports whether a signal has arrived.
func (s *Signals) Seen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last != 0
}

// Close gives the signals their usual effect again.
func (s *Signals) Close() {
	signal.Stop(s.caught)
	close(s.caught)
}
