package forwarder

import (
	"net/netip"
	"sync"
)

const (
	maxPending  = 128 // queries of one client at the servers
	nodePending = 4096
	// Further queries wait. A client has room for 16,000 usual ones, which a pod may send at once.
	maxWaitingBytes  = 3 << 20
	nodeWaitingBytes = 32 << 20
	datagramBytes    = 104 // the size of the struct
)

// queue lets clients take turns. In the shared socket, a query would wait behind all those of a
// flood. So one goroutine only reads and calls add, which costs little, and another calls take.
type queue struct {
	mu           sync.Mutex
	changed      *sync.Cond
	clients      map[netip.Addr]*udpClient
	turns        []*udpClient // those with a waiting datagram, and room at the servers
	pending      int
	waitingBytes int
	closed       bool
}

type udpClient struct {
	waiting      []datagram
	waitingBytes int
	pending      int // between take and done
	hasTurn      bool
}

func newQueue() *queue {
	q := &queue{clients: map[netip.Addr]*udpClient{}}
	q.changed = sync.NewCond(&q.mu)
	return q
}

func (d datagram) bytes() int { return datagramBytes + len(d.message) }

// add returns false if too many datagrams of the sender wait.
func (q *queue) add(d datagram) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := q.clients[d.from.Addr()]
	if c == nil {
		c = &udpClient{}
		q.clients[d.from.Addr()] = c
	}
	if !withinShare(c.waitingBytes, maxWaitingBytes, q.waitingBytes, nodeWaitingBytes) {
		return false
	}
	c.waiting = append(c.waiting, d)
	c.waitingBytes += d.bytes()
	q.waitingBytes += d.bytes()
	q.offerTurnLocked(c)
	return true
}

func (q *queue) offerTurnLocked(c *udpClient) {
	if !c.hasTurn && len(c.waiting) > 0 && withinShare(c.pending, maxPending, q.pending, nodePending) {
		c.hasTurn = true
		q.turns = append(q.turns, c)
		q.changed.Signal()
	}
}

// take waits for the next datagram; call done after its reply. It returns false if the queue is
// closed and empty.
func (q *queue) take() (datagram, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.turns) == 0 {
		if q.closed && q.waitingBytes == 0 {
			return datagram{}, false
		}
		q.changed.Wait()
	}
	c := q.turns[0]
	q.turns = q.turns[1:]
	c.hasTurn = false

	d := c.waiting[0]
	c.waiting[0] = datagram{} // frees the message
	c.waiting = c.waiting[1:]
	c.waitingBytes -= d.bytes()
	q.waitingBytes -= d.bytes()
	c.pending++
	q.pending++
	q.offerTurnLocked(c)
	return d, true
}

func (q *queue) done(client netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := q.clients[client]
	c.pending--
	q.pending--
	q.offerTurnLocked(c)
	if c.pending == 0 && len(c.waiting) == 0 {
		delete(q.clients, client)
	}
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Signal()
}
