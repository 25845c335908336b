// Package shutdown keeps a job stoppable while its reader or mknetd does not answer.
//
// Without a signal, a job waits for a slow reader as long as it takes, so that no output is lost. After a signal that
// asks for the end, each wait has a limit (request.go). mknet's own messages pass a queue, because they share
// standard error with the job, which can fill it (queue.go).
package shutdown

import (
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The limits of one wait after a signal.
const (
	// ReaderPatience lets a reader that has not paused take the rest.
	ReaderPatience = time.Second
	// callPatience is for a call to mknetd, which removes an abandoned endpoint by itself.
	callPatience = 5 * time.Second
	// laterCallPatience replaces it after one call has used it up.
	laterCallPatience = time.Second
)

// survivalTime tells a signal that has ended a command from one that it has only handled, such as SIGHUP for a reload.
const survivalTime = 30 * time.Second

// Signals ask for the end of a job.
var Signals = []os.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT}

// Request records that the user has asked for the end. The zero value is ready, and is safe for concurrent use.
type Request struct {
	callTimedOut atomic.Bool

	mu     sync.Mutex
	signal syscall.Signal
	made   context.Context // ends with the first signal
	cancel context.CancelFunc
	last   time.Time // of the latest signal
	relay  func()
}

func (r *Request) context() context.Context {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.contextLocked()
}

func (r *Request) contextLocked() context.Context {
	if r.made == nil {
		r.made, r.cancel = context.WithCancel(context.Background())
	}
	return r.made
}

// Record makes the request if s is one of Signals. Only the first such signal counts.
func (r *Request) Record(s os.Signal) {
	if !slices.Contains(Signals, s) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = time.Now()
	if r.contextLocked().Err() == nil {
		r.signal = s.(syscall.Signal)
		r.cancel()
	}
	if r.relay != nil {
		r.relay()
	}
}

// Relay calls f for each further signal, and at once if the request is made. f must not wait. nil ends the calls.
func (r *Request) Relay(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.relay = f
	if f != nil && r.signal != 0 {
		f()
	}
}

// ForgetSurvived withdraws the request if its signals came long ago. Call it when a local command has ended.
func (r *Request) ForgetSurvived() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.signal != 0 && time.Since(r.last) > survivalTime {
		r.signal = 0
		r.made = nil
	}
}

// Signal returns the signal that has made the request, or 0.
func (r *Request) Signal() syscall.Signal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.signal
}

// AfterFunc calls f once the request is made, as context.AfterFunc does.
func (r *Request) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(r.context(), f) }

// LimitCall returns the context for one call to mknetd. Call done when it has returned.
func (r *Request) LimitCall(ctx context.Context) (_ context.Context, done func()) {
	patience := callPatience
	if r.callTimedOut.Load() {
		patience = laterCallPatience
	}
	ctx, cancel := r.limit(ctx, patience)
	return ctx, func() {
		if ctx.Err() != nil {
			r.callTimedOut.Store(true)
		}
		cancel()
	}
}

// limit returns a context that ends some time after the request. If that is made already, the time starts now.
func (r *Request) limit(ctx context.Context, patience time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := r.AfterFunc(func() {
		select {
		case <-ctx.Done():
		case <-time.After(patience):
			cancel(context.DeadlineExceeded)
		}
	})
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// AbandonedError says that a signal has ended the wait for a reader.
type AbandonedError struct{ Signal syscall.Signal }

func (AbandonedError) Error() string { return "a signal has ended the wait for its reader" }

// Await runs f, which waits for a reader, and returns its error. After the request it waits only for ReaderPatience,
// and then returns an AbandonedError. f runs on in that case, because Go cannot interrupt a write to a blocking
// descriptor, and O_NONBLOCK would change the descriptor for the user's other programs too.
func (r *Request) Await(f func() error) error {
	ctx, cancel := r.limit(context.Background(), ReaderPatience)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- f() }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return AbandonedError{r.Signal()}
	}
}
