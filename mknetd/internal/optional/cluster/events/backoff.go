package events

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/utils/lru"
)

// These are the numbers of client-go's tools/record. Its spam filter has no reserve, so a pod
// that retries one name would silence all else about itself.
const (
	burstOfObject     = 25
	refillEvery       = 5 * time.Minute
	maxTries          = 12
	retryPause        = 10 * time.Second
	rememberedObjects = 4096
)

// reserve is the part of an object's burst that a write must leave for more urgent ones.
type reserve int

const (
	urgent     reserve = 0  // a fault, or the first Event of its reason
	news       reserve = 5  // a new target
	repetition reserve = 15 // only a higher count; after news, it comes before the Event expires in an hour
)

// backoff limits the writes about each object. You may use it concurrently.
type backoff struct {
	mu      sync.Mutex
	budgets *lru.Cache // of *budget, by corev1.ObjectReference
}

type budget struct {
	writes    *rate.Limiter
	tries     int // unanswered calls in a row
	retryAt   time.Time
	droppedAt time.Time
}

func newBackoff() *backoff { return &backoff{budgets: lru.New(rememberedObjects)} }

// allows returns true if a write about the object may happen now.
func (b *backoff) allows(object corev1.ObjectReference, leave reserve) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	found, known := b.budgets.Get(object)
	if !known {
		return true
	}
	own := found.(*budget)
	if time.Now().Before(own.retryAt) {
		return false
	}
	if leave == repetition && time.Since(own.droppedAt) < refillEvery { // that would be a retry
		return false
	}
	return own.writes.Tokens() >= float64(leave+1)
}

// record counts a call. It returns its outcome, or lost if that was the last try.
func (b *backoff) record(object corev1.ObjectReference, result outcome) outcome {
	b.mu.Lock()
	defer b.mu.Unlock()
	found, known := b.budgets.Get(object)
	if !known {
		found = &budget{writes: rate.NewLimiter(rate.Every(refillEvery), burstOfObject)}
		b.budgets.Add(object, found)
	}
	own := found.(*budget)
	if result == unanswered {
		own.tries++
		own.retryAt = time.Now().Add(wait.Jitter(retryPause, 0.2)) // so that the nodes do not return together
		if own.tries < maxTries {
			return unanswered
		}
		result = lost
	}
	if result != written {
		own.droppedAt = time.Now()
	}
	own.tries = 0
	own.writes.Reserve()
	return result
}
