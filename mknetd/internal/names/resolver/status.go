package resolver

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"mknet/mknetd/internal/names/forwarder"
)

const (
	reportInterval = time.Second
	// stuckTime is the silence after which a worker counts as stuck. It is long, for a busy host.
	stuckTime = 10 * time.Second
)

// buckets are the upper bounds of the histogram of times, in seconds.
var buckets = [...]float64{.001, .005, .025, .1, .5, 2, 5}

// counts describe queries.
type counts struct {
	Results map[forwarder.Result]uint64 `json:"results"`
	Within  [len(buckets)]uint64        `json:"within"` // cumulative
	Seconds float64                     `json:"seconds"`
}

// tally is counts for concurrent use.
type tally struct {
	mu  sync.Mutex
	sum counts
}

func (t *tally) count(result forwarder.Result, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sum.Results == nil {
		t.sum.Results = map[forwarder.Result]uint64{}
	}
	t.sum.Results[result]++
	t.sum.Seconds += took.Seconds()
	for i, bound := range buckets {
		if took.Seconds() <= bound {
			t.sum.Within[i]++
		}
	}
}

func (t *tally) take() (c counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, t.sum = t.sum, counts{}
	return c
}

// request is a message to a running worker.
type request struct {
	Servers []netip.AddrPort // new ones
	Report  uint64           // the number of a report that is wanted now
}

// report goes from a worker to its parent on request, and every reportInterval.
type report struct {
	Number         uint64 // of the request; 0: none
	Current, Fresh []Problem
	Counts         counts           // since the last report
	WereUp         []netip.AddrPort // the DNS servers that have ever answered
}

// status is what the parent knows about the resolver's state.
type status struct {
	ofRelay []Problem
	log     *slog.Logger

	mu       sync.Mutex
	send     func(any) // to the running worker
	asked    uint64
	replied  chan struct{} // closed by the report with the number asked
	sum      counts
	broken   []Problem // why no worker runs
	reported []Problem // by the running worker
	heard    time.Time // from it; zero: none runs
	logged   map[Problem]time.Time
}

// started notes a new worker. An earlier failure counts until its first report.
func (s *status) started(send func(any)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard, s.send = time.Now(), send
}

func (s *status) stopped() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard, s.reported = time.Time{}, nil
}

// refresh waits briefly for a new report, so that doctor knows of the last query.
func (s *status) refresh() {
	s.mu.Lock()
	s.asked, s.replied = s.asked+1, make(chan struct{})
	send, number, replied, alive := s.send, s.asked, s.replied, time.Since(s.heard) < stuckTime
	s.mu.Unlock()
	if alive {
		send(request{Report: number})
		select {
		case <-replied:
		case <-time.After(reportInterval):
		}
	}
}

// fail notes why no worker runs; nil: none is needed.
func (s *status) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broken = nil; err != nil {
		s.broken = []Problem{{Kind: Broken, Text: err.Error()}}
		s.logLocked(s.broken)
	}
}

// failRelay is like fail for the HTTP relay.
func (s *status) failRelay(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ofRelay = nil
	if err != nil {
		s.ofRelay = []Problem{{Kind: NoRelay, Text: err.Error()}}
		s.logLocked(s.ofRelay)
	}
}

func (s *status) warn(p Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logLocked([]Problem{p})
}

func (s *status) update(r report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.heard.IsZero() {
		s.heard, s.reported, s.broken = time.Now(), r.Current, nil
	}
	if r.Number == s.asked && s.replied != nil {
		close(s.replied)
		s.replied = nil
	}
	s.logLocked(r.Fresh)
	if s.sum.Results == nil {
		s.sum.Results = map[forwarder.Result]uint64{}
	}
	for _, result := range forwarder.Results {
		s.sum.Results[result] += r.Counts.Results[result]
	}
	for i, n := range r.Counts.Within {
		s.sum.Within[i] += n
	}
	s.sum.Seconds += r.Counts.Seconds
}

// logLocked leaves out repetitions, so that a guest cannot fill the log.
func (s *status) logLocked(list []Problem) {
	if s.logged == nil {
		s.logged = map[Problem]time.Time{}
	}
	maps.DeleteFunc(s.logged, func(_ Problem, at time.Time) bool { return time.Since(at) > RecentTime })
	for _, p := range list {
		key, log := Problem{Kind: p.Kind, Endpoint: p.Endpoint}, s.log
		if !s.logged[key].IsZero() || len(s.logged) >= maxProblems {
			continue
		}
		if s.logged[key] = time.Now(); p.Endpoint.IsValid() {
			log = log.With("address", p.Endpoint)
		}
		log.Warn("lookups or connections by name fail", "err", p.Text)
	}
}

func (s *status) problems() []Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.heard.IsZero() && time.Since(s.heard) > stuckTime {
		return []Problem{{Kind: Broken, Text: "the process " + WorkerName + " is stopped or stuck"}}
	}
	return slices.Concat(s.broken, s.ofRelay, s.reported)
}

func (s *status) counts() counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.sum
	c.Results = maps.Clone(c.Results)
	return c
}
