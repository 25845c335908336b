package resolver

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Kind is a kind of problem.
type Kind string

// Kinds of problems.
const (
	Broken   Kind = "broken"   // the resolver cannot work
	Silent   Kind = "silent"   // no DNS server replies
	Full     Kind = "full"     // an endpoint has too many names
	Overflow Kind = "overflow" // an address has too many names
)

// Problem is for the log and for doctor.
type Problem struct {
	Kind     Kind       `json:"kind"`
	Endpoint netip.Addr `json:"endpoint,omitzero"`
	Text     string     `json:"text"`
}

const (
	// RecentTime is how long doctor names a problem after its last report.
	RecentTime  = time.Minute
	maxProblems = 64
)

// recent keeps one problem of each kind and endpoint for a while.
type recent struct {
	keep time.Duration

	mu    sync.Mutex
	times map[Problem]time.Time
}

// add returns false for a repetition. With renew, a repetition replaces the older report.
func (r *recent) add(p Problem, renew bool) (isNew bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	for old := range r.times {
		if old.Kind == p.Kind && old.Endpoint == p.Endpoint {
			if renew {
				delete(r.times, old)
				r.times[p] = time.Now()
			}
			return false
		}
	}
	if r.times == nil {
		r.times = map[Problem]time.Time{}
	}
	if isNew = len(r.times) < maxProblems; isNew {
		r.times[p] = time.Now()
	}
	return isNew
}

func (r *recent) expireLocked() {
	maps.DeleteFunc(r.times, func(_ Problem, at time.Time) bool { return time.Since(at) > r.keep })
}

func (r *recent) list() []Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	return slices.SortedFunc(maps.Keys(r.times), func(a, b Problem) int { return r.times[a].Compare(r.times[b]) })
}
