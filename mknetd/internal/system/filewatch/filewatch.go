// Package filewatch tells loops when their files may have changed, so that they need not poll.
//
// A loop calls Notify before each reading, and then waits with wakeup.Signal.Tick. The first change ends all watches
// and signals all loops, and their next calls of Notify resolve the paths again. So no watch outlives the link,
// directory or mount that has led to it. If events cannot work, Notify signals at once, and the loop polls.
package filewatch

import (
	"context"
	"sync"
	"time"

	"mknet/internal/wakeup"
)

// noisyPause is how long the loops poll after other files have sent too many events.
const noisyPause = time.Minute

// Watcher serves all loops of a process with one instance of inotify. You may use it concurrently. With a nil
// Watcher, all loops poll.
type Watcher struct {
	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu        sync.Mutex
	current   *watches // nil before the first Notify, and after an error
	loops     map[wakeup.Signal]bool
	pollUntil time.Time
}

// New returns a Watcher that has no descriptor until its first use. Close it.
func New() *Watcher {
	ctx, cancel := context.WithCancel(context.Background())
	return &Watcher{ctx: ctx, cancel: cancel, loops: map[wakeup.Signal]bool{}}
}

// Notify sends due after the next change of a path, and sometimes without one. A path need not exist. A directory
// includes its entries, but not theirs.
func (w *Watcher) Notify(due wakeup.Signal, paths ...string) {
	current := w.join(due)
	for _, path := range paths {
		if current == nil || !current.cover(path) {
			due.Send()
			return
		}
	}
}

// join returns the watches that will send due at their end, or nil if the loop must poll.
func (w *Watcher) join(due wakeup.Signal) *watches {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil || time.Now().Before(w.pollUntil) {
		return nil
	}
	if w.current == nil {
		w.renewLocked()
	}
	if w.current == nil {
		return nil
	}
	if len(w.loops) == 0 {
		w.current.mounts.changed.Clear() // no path was resolved yet
		w.current.used.Send()
	}
	w.loops[due] = true
	return w.current
}

// renewLocked opens empty watches, unless a limit is reached or the Watcher is closed.
func (w *Watcher) renewLocked() {
	w.current = nil
	if w.ctx.Err() != nil {
		return
	}
	if next, err := openWatches(); err == nil {
		w.current = next
		w.work.Go(func() { w.serve(next) })
	}
}

// serve signals all loops after the first change. The next watches open at once, so that the process keeps its
// number of descriptors.
func (w *Watcher) serve(current *watches) {
	defer current.close()
	wakeup.Wait(w.ctx, current.used)
	noisy := current.await(w.ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if noisy {
		w.pollUntil = time.Now().Add(noisyPause)
	}
	w.renewLocked()
	for due := range w.loops {
		due.Send()
	}
	clear(w.loops)
}

// Close ends all watches. Loops that still run then poll.
func (w *Watcher) Close() {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.work.Wait()
}
