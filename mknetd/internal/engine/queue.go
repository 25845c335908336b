package engine

import (
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// sharedObjects stands in the queue for the objects that all endpoints share. No endpoint has this generation.
var sharedObjects endpoint.Generation

// Queue has the endpoints that the engine must reconcile. Each is in it only once, and only one worker works on it.
// You may use it concurrently. Call ShutDown at the end; a second call does nothing.
type Queue struct {
	workqueue.TypedRateLimitingInterface[endpoint.Generation]

	store            recordReader
	repairsEndpoints bool     // false with auditInterval 0
	unchecked        sync.Map // generations that reconcile has not seen since the start
}

// NewQueue returns an empty queue.
func NewQueue(cfg config.Config, store *records.Store) *Queue {
	backoff := workqueue.NewTypedItemExponentialFailureRateLimiter[endpoint.Generation](firstRetry, maxRetry)
	return &Queue{
		TypedRateLimitingInterface: workqueue.NewTypedRateLimitingQueue(backoff),
		store:                      store,
		repairsEndpoints:           cfg.AuditInterval != 0,
	}
}

// AddShared queues the objects that all endpoints share.
func (q *Queue) AddShared() { q.Add(sharedObjects) }

// AddAll queues the shared objects now. Unless auditInterval is 0, one endpoint after the other follows.
func (q *Queue) AddAll() {
	q.AddShared()
	if !q.repairsEndpoints {
		return
	}
	for i, ep := range q.store.List() {
		q.AddAfter(ep.Generation, time.Duration(i)*urgentPause)
	}
}

// addIfReady queues a READY endpoint that has lost a kernel object, unless auditInterval is 0.
func (q *Queue) addIfReady(gen endpoint.Generation) {
	if ep, err := q.store.Get(gen); err == nil && ep.State == endpoint.Ready && q.repairsEndpoints {
		q.Add(gen)
	}
}

func (q *Queue) markUnchecked(gen endpoint.Generation) { q.unchecked.Store(gen, true) }

func (q *Queue) markChecked(gen endpoint.Generation) { q.unchecked.Delete(gen) }

func (q *Queue) isUnchecked(gen endpoint.Generation) bool {
	_, found := q.unchecked.Load(gen)
	return found
}

func (q *Queue) countUnchecked() (count int) {
	for range q.unchecked.Range {
		count++
	}
	return count
}
