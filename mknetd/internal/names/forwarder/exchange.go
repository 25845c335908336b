package forwarder

import (
	"context"
	"errors"
	"math"
	"net"
	"os"
	"slices"
	"time"
)

// reuseTime is the life of a UDP socket, and the idle time of a TCP connection. It is too short
// for a forger to find the port, and dnsmasq serves only 20 connections at a time. With a port
// for each query, a few endpoints could fill the host's conntrack table.
const reuseTime = 500 * time.Millisecond

// conn carries one query at a time to a server.
type conn struct {
	net.Conn
	network string
	opened  time.Time
	expiry  *time.Timer
	sent    time.Time // of the datagram that waits for its reply; zero: none
	buffer  []byte    // for datagrams
}

// askBriefly asks by an idle UDP socket, if there is one. After tickTime without a reply it
// returns that socket, with which ask can wait on.
func (s *server) askBriefly(q *query, now time.Time) (reply []byte, waiting *conn) {
	c := s.takeIdle("udp")
	if c == nil {
		return nil, nil
	}
	err := c.send(q, now)
	if err == nil {
		reply, err = c.await(q, now.Add(tickTime))
	}
	switch {
	case err == nil:
		s.keep(c)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, c
	default:
		c.Close()
	}
	return reply, nil
}

// ask returns nil if the server gives no reply before ctx ends. old is nil, or from askBriefly.
func (s *server) ask(ctx context.Context, network string, q *query, old *conn) []byte {
	if old == nil {
		old = s.takeIdle(network)
	}
	if old != nil {
		if reply := s.exchange(ctx, old, q); reply != nil { // else the server may have closed it
			return reply
		}
	}
	fresh, err := new(net.Dialer).DialContext(ctx, network, s.address.String())
	if err != nil {
		return nil
	}
	return s.exchange(ctx, &conn{Conn: fresh, network: network, opened: time.Now()}, q)
}

func (s *server) exchange(ctx context.Context, c *conn, q *query) []byte {
	inTime := context.AfterFunc(ctx, func() { c.Close() })
	roundTrip := overTCP
	if c.network == "udp" {
		roundTrip = overUDP
	}
	reply, err := roundTrip(c, q)
	if !inTime() || err != nil {
		c.Close()
		return nil
	}
	s.keep(c)
	return reply
}

// keep takes a connection back after a reply.
func (s *server) keep(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard, s.probed, c.sent = time.Now(), time.Time{}, time.Time{}
	left := reuseTime
	if c.network == "udp" {
		left -= s.heard.Sub(c.opened)
	}
	if left <= 0 {
		c.Close()
		return
	}
	if s.idle = append(s.idle, c); c.expiry != nil {
		c.expiry.Reset(left)
		return
	}
	c.expiry = time.AfterFunc(left, func() {
		if s.take(func(o *conn) bool { return o == c }) != nil {
			c.Close()
		}
	})
}

func (s *server) takeIdle(network string) *conn {
	return s.take(func(c *conn) bool { return c.network == network })
}

// take removes the newest wanted connection, so that spare ones expire.
func (s *server) take(wanted func(*conn) bool) *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, c := range slices.Backward(s.idle) {
		if wanted(c) {
			c.expiry.Stop()
			s.idle = slices.Delete(s.idle, i, i+1)
			return c
		}
	}
	return nil
}

var errOtherReply = errors.New("the reply is for another query")

func overTCP(c *conn, q *query) ([]byte, error) {
	if err := writeMessage(c.Conn, q.upstream); err != nil {
		return nil, err
	}
	reply, err := readMessage(c, math.MaxUint16)
	if err == nil && !q.answeredBy(reply) {
		err = errOtherReply
	}
	return reply, err
}

// overUDP sends the query twice, in case a packet is lost.
func overUDP(c *conn, q *query) ([]byte, error) {
	if c.sent.IsZero() {
		if err := c.send(q, time.Now()); err != nil {
			return nil, err
		}
	}
	if reply, err := c.await(q, c.sent.Add(retryTime)); !errors.Is(err, os.ErrDeadlineExceeded) {
		return reply, err
	}
	if err := c.send(q, time.Now()); err != nil {
		return nil, err
	}
	return c.await(q, time.Time{})
}

func (c *conn) send(q *query, now time.Time) error {
	c.sent = now
	_, err := c.Write(q.upstream)
	return err
}

// await skips datagrams that do not answer q.
func (c *conn) await(q *query, deadline time.Time) ([]byte, error) {
	size := q.udpBytes + 1 // one more shows that a reply is too long
	c.buffer = slices.Grow(c.buffer[:0], size)[:size]
	err := c.SetReadDeadline(deadline)
	for err == nil {
		var n int
		n, err = c.Read(c.buffer)
		if q.answeredBy(c.buffer[:n]) {
			return slices.Clone(c.buffer[:n]), nil
		}
	}
	return nil, err
}
