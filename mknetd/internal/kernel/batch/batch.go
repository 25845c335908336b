// Package batch runs many jobs together, for work that takes as long for one job as for
// many.
package batch

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A run waits for expected jobs, at most as long as waitRuns runs take, and at most maxWait.
const (
	waitRuns = 5
	maxWait  = 250 * time.Millisecond
)

// Queue collects jobs during a run, and gives them to the next run.
type Queue[T any] struct {
	run func(context.Context, ...T) error

	mu       sync.Mutex
	running  bool
	waiting  []job[T]
	expected int
	allHere  chan struct{} // closed when expected falls to 0
	lastRun  time.Duration // only work uses it
}

type job[T any] struct {
	ctx  context.Context // of the caller
	item T
	done chan error // capacity 1
}

// New returns a queue for run, which is never called twice at the same time. If a run
// fails, the queue runs each of its jobs alone, so that only the bad ones fail.
func New[T any](run func(context.Context, ...T) error) *Queue[T] { return &Queue[T]{run: run} }

// Expect announces a job, so that a run waits a little for it. Pass the returned context to Do,
// and call over at the end, in case that the job never comes.
func (q *Queue[T]) Expect(ctx context.Context) (_ context.Context, over func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.expected++; q.expected == 1 {
		q.allHere = make(chan struct{})
	}
	over = sync.OnceFunc(func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.expected--; q.expected == 0 {
			close(q.allHere)
		}
	})
	return context.WithValue(ctx, q, over), over
}

// Alone returns true if the caller's expected job is the only one.
func (q *Queue[T]) Alone() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.expected == 1 && !q.running
}

// Do returns when the job is done. If ctx ends earlier, the job may still run, but
// before all later jobs.
func (q *Queue[T]) Do(ctx context.Context, item T) error {
	mine := job[T]{ctx, item, make(chan error, 1)}
	q.mu.Lock()
	q.waiting = append(q.waiting, mine)
	if !q.running {
		q.running = true
		go q.work()
	}
	q.mu.Unlock()
	if arrived, expected := ctx.Value(q).(func()); expected {
		arrived()
	}
	select {
	case err := <-mine.done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// work runs until no job is waiting.
func (q *Queue[T]) work() {
	for {
		q.awaitExpected()
		q.mu.Lock()
		jobs := q.waiting
		q.waiting = nil
		q.running = len(jobs) > 0
		q.mu.Unlock()
		if len(jobs) == 0 {
			return
		}
		began := time.Now()
		err := q.together(jobs...)
		q.lastRun = time.Since(began)
		for _, j := range jobs {
			if err != nil && len(jobs) > 1 {
				j.done <- q.together(j)
			} else {
				j.done <- err
			}
		}
	}
}

func (q *Queue[T]) awaitExpected() {
	q.mu.Lock()
	worthIt, allHere := q.expected > 0 && len(q.waiting) > 0, q.allHere
	q.mu.Unlock()
	if worthIt {
		select {
		case <-allHere:
		case <-time.After(min(waitRuns*q.lastRun, maxWait)):
		}
	}
}

// together runs jobs. It cancels the run when all their callers have left.
func (q *Queue[T]) together(jobs ...job[T]) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var callers atomic.Int32
	callers.Store(int32(len(jobs)))
	var items []T
	for _, j := range jobs {
		items = append(items, j.item)
		defer context.AfterFunc(j.ctx, func() {
			if callers.Add(-1) == 0 {
				cancel()
			}
		})()
	}
	return q.run(ctx, items...)
}
