package forwarder

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"syscall"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"
)

const (
	maxPending  = 128  // queries of one client at the servers
	maxWaiting  = 1024 // further ones, which wait for their turn
	nodePending = 4096
	nodeWaiting = 32768
	tickTime    = 50 * time.Millisecond

	// Go's monitor thread interrupts a goroutine that has not yielded for 10 ms, and then wakes
	// every 20 µs for a while (runtime/proc.go, retake). That would cost a quarter of our CPU.
	yieldTime = 5 * time.Millisecond
)

// exchange is a query on its way.
type exchange struct {
	*query
	sender
	tries             int
	sockets           []*socket // of the tries that still wait
	failure           []byte    // the last SERVFAIL or REFUSED
	replies           uint64    // Forwarder.replies at the start
	retryAt, deadline time.Time
}

// sender says where a reply goes, and from which of the host's addresses.
type sender struct {
	from  unix.SockaddrInet4
	local [4]byte
}

type udpClient struct {
	pending int
	waiting []*exchange
}

// udpLoop serves all UDP clients from one goroutine. A goroutine for each query costs more
// CPU in wake-ups than the query itself.
type udpLoop struct {
	*Forwarder
	*sockets
	listener        int
	clients         map[[4]byte]*udpClient
	pending         map[*exchange]bool
	waiting         int
	now             time.Time
	buffer, control []byte
}

// ServeUDP answers on an IPv4 socket with IP_PKTINFO, which other processes may share. When
// ctx ends it reads no more queries, finishes the others, and returns.
func (f *Forwarder) ServeUDP(ctx context.Context, listener int) error {
	s, err := newSockets()
	if err != nil {
		return err
	}
	defer s.close()
	defer context.AfterFunc(ctx, s.wake)()
	if err := s.watch(listener); err != nil {
		return err
	}
	l := &udpLoop{
		Forwarder: f, sockets: s, listener: listener, clients: map[[4]byte]*udpClient{}, pending: map[*exchange]bool{},
		buffer: make([]byte, maxQueryBytes), control: make([]byte, unix.CmsgSpace(unix.SizeofInet4Pktinfo)),
	}
	var nextTick, nextYield time.Time
	for listening := true; listening || len(l.pending) > 0; {
		events, err := s.wait()
		if err != nil {
			return fmt.Errorf("wait for queries: %w", err)
		}
		l.now = time.Now()
		for _, e := range events {
			if int(e.Fd) == listener {
				l.readQuery()
			} else if from := s.all[int(e.Fd)]; from != nil {
				l.readReply(from)
			}
		}
		if l.now.After(nextTick) {
			l.tick()
			nextTick = l.now.Add(tickTime)
		}
		if l.now.After(nextYield) {
			runtime.Gosched()
			nextYield = l.now.Add(yieldTime)
		}
		if listening && ctx.Err() != nil {
			listening = false
			s.unwatch(listener)
		}
	}
	return nil
}

func (l *udpLoop) readQuery() {
	// unix.Recvmsg would need a second system call, for the protocol.
	n, _, _, from, err := syscall.Recvmsg(l.listener, l.buffer, l.control, unix.MSG_DONTWAIT)
	from4, ok := from.(*syscall.SockaddrInet4)
	if err != nil || !ok {
		return // another process was faster
	}
	const destinationAt = 8 // ipi_addr in struct in_pktinfo
	to := sender{unix.SockaddrInet4{Addr: from4.Addr, Port: from4.Port}, [4]byte(l.control[unix.CmsgLen(destinationAt):])}
	q, reply := l.begin(netip.AddrFrom4(from4.Addr), l.buffer[:n])
	if q == nil {
		l.send(to, reply)
		return
	}
	c := l.clients[from4.Addr]
	if c == nil {
		c = &udpClient{}
		l.clients[from4.Addr] = c
	}
	if withinShare(len(c.waiting), maxWaiting, l.waiting, nodeWaiting) {
		c.waiting = append(c.waiting, &exchange{query: q, sender: to, replies: l.replies.Load(), deadline: l.now.Add(QueryTime)})
		l.waiting++
		l.advance(c)
	}
}

// send drops a reply that cannot leave at once. The client asks again.
func (l *udpLoop) send(to sender, reply []byte) {
	if reply != nil {
		_ = unix.Sendmsg(l.listener, reply, unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: to.local}), &to.from, unix.MSG_DONTWAIT)
	}
}

// advance starts as many of the client's waiting queries as its share allows.
func (l *udpLoop) advance(c *udpClient) {
	for len(c.waiting) > 0 && withinShare(c.pending, maxPending, len(l.pending), nodePending) {
		x := c.waiting[0]
		c.waiting[0], c.waiting = nil, c.waiting[1:]
		l.waiting--
		c.pending++
		l.pending[x], x.servers = true, l.order.Load().at(l.now)
		l.try(x)
	}
}

// try asks the next server. A single server is asked twice, in case a packet was lost.
func (l *udpLoop) try(x *exchange) {
	x.retryAt = l.now.Add(retryTime)
	for x.tries < len(x.servers) || x.tries < 2 && len(x.sockets) > 0 {
		s, err := l.take(x.servers[x.tries%len(x.servers)], l.now)
		x.tries++
		if err != nil {
			continue
		}
		if _, err := unix.Write(s.fd, x.upstream); err != nil {
			l.discard(s)
			continue
		}
		s.exchange, x.sockets = x, append(x.sockets, s)
		return
	}
	if len(x.sockets) == 0 {
		l.giveUp(x)
	}
}

func (l *udpLoop) readReply(s *socket) {
	n, err := unix.Read(s.fd, l.buffer)
	x, reply := s.exchange, l.buffer[:max(n, 0)]
	if x == nil || errors.Is(err, unix.EAGAIN) || err == nil && !x.answeredBy(reply) {
		return
	}
	x.sockets = slices.DeleteFunc(x.sockets, func(o *socket) bool { return o == s })
	if err != nil { // an ICMP error
		l.discard(s)
		l.try(x)
		return
	}
	l.replies.Add(1)
	l.give(s)
	if failed(reply) {
		x.failure, x.failedAt = slices.Clone(reply), append(x.failedAt, s.server)
		l.try(x)
		return
	}
	l.reorder(s.server, x.query, l.now)
	l.end(x, x.finish(reply, x.udpBytes))
}

func (l *udpLoop) giveUp(x *exchange) {
	if x.failure != nil {
		l.end(x, x.finish(x.failure, x.udpBytes))
		return
	}
	if l.replies.Load() == x.replies {
		l.Silent()
	}
	l.end(x, x.empty(dns.RCodeServerFailure))
}

func (l *udpLoop) end(x *exchange, reply []byte) {
	l.send(x.sender, reply)
	for _, s := range x.sockets {
		l.discard(s)
	}
	delete(l.pending, x)
	c := l.clients[x.from.Addr]
	c.pending--
	l.advance(c)
}

func (l *udpLoop) tick() {
	for x := range l.pending {
		switch {
		case l.now.After(x.deadline):
			l.giveUp(x)
		case l.now.Before(x.retryAt):
		case x.failure != nil && x.tries >= len(x.servers) && x.deadline.Sub(l.now) < QueryTime*3/4:
			l.giveUp(x) // a dead server must not hold back a live one's refusal for long
		default:
			l.try(x)
		}
	}
	for address, c := range l.clients {
		if c.pending == 0 {
			delete(l.clients, address)
		}
	}
	l.expire(l.now)
}
