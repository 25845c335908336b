package shutdown

import (
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	// maxQueueBytes has room for about 10,000 messages. A hostile job can cause any number of them.
	maxQueueBytes = 1 << 20
	// orderTime is how long a message may take before its reader counts as paused. If the reader keeps up, each
	// message so appears before the output of the next step.
	orderTime = 100 * time.Millisecond
)

// Queue keeps messages while their reader pauses. It is safe for concurrent use.
type Queue struct {
	to      io.Writer
	request *Request

	mu        sync.Mutex
	messages  []string
	bytes     int // of messages
	dropped   int // messages behind these
	unlimited bool
	drained   chan struct{} // closed when the reader has all; nil if it has
	err       error         // of the last write, or of a Flush that has abandoned the current one
}

// NewQueue returns a Queue that writes to a stream. Flush it before the process exits.
func NewQueue(to io.Writer, request *Request) *Queue { return &Queue{to: to, request: request} }

// Write adds one message, and never fails. A full queue drops it, and later tells the reader how many are missing.
func (q *Queue) Write(message []byte) (int, error) {
	if len(message) == 0 {
		return 0, nil
	}
	if drained := q.add(string(message)); drained != nil {
		select {
		case <-drained:
		case <-time.After(orderTime):
		}
	}
	return len(message), nil
}

// add queues a message. It returns nil if the reader is still busy with earlier ones.
func (q *Queue) add(message string) (drained <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes >= maxQueueBytes && !q.unlimited {
		q.dropped++
		return nil
	}
	q.reportDropsLocked()
	q.appendLocked(message)
	if q.drained != nil {
		return nil
	}
	q.drained = make(chan struct{})
	q.err = nil
	go q.drain()
	return q.drained
}

func (q *Queue) appendLocked(message string) {
	q.messages = append(q.messages, message)
	q.bytes += len(message)
}

func (q *Queue) reportDropsLocked() {
	if q.dropped > 0 {
		q.appendLocked(fmt.Sprintf("mknetd: warning: messages that were dropped while the reader paused: %d\n", q.dropped))
		q.dropped = 0
	}
}

func (q *Queue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.messages) > 0 {
		message := q.messages[0]
		q.mu.Unlock()
		_, err := io.WriteString(q.to, message)
		q.mu.Lock()
		q.err = err
		q.messages = q.messages[1:]
		q.bytes -= len(message)
		if len(q.messages) == 0 {
			q.reportDropsLocked()
		}
	}
	close(q.drained)
	q.drained = nil
}

// RemoveLimit makes the queue keep all further messages. Call it when the job has ended, and so can cause no more.
func (q *Queue) RemoveLimit() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unlimited = true
}

// Flush waits until the reader has all messages, as Request.Await does. It does not wait twice for the same write.
func (q *Queue) Flush() error {
	drained, err := q.state()
	if drained == nil || err != nil {
		return err
	}
	err = q.request.Await(func() error {
		<-drained
		return nil
	})
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.drained == drained {
		q.err = err
	}
	return q.err
}

func (q *Queue) state() (drained chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.drained, q.err
}
