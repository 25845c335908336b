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
}

// ask returns nil if the server gives no reply before ctx ends.
func (s *server) ask(ctx context.Context, network string, q *query) []byte {
	if old := s.take(func(c *conn) bool { return c.network == network }); old != nil {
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
	roundTrip, left := overTCP, reuseTime
	if c.network == "udp" {
		roundTrip = overUDP
	}
	reply, err := roundTrip(c.Conn, q)
	if !inTime() || err != nil {
		c.Close()
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard, s.probed = time.Now(), time.Time{}
	if c.network == "udp" {
		left -= s.heard.Sub(c.opened)
	}
	if left <= 0 {
		c.Close()
		return reply
	}
	s.idle = append(s.idle, c)
	c.expiry = time.AfterFunc(left, func() {
		if s.take(func(o *conn) bool { return o == c }) != nil {
			c.Close()
		}
	})
	return reply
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

func overTCP(c net.Conn, q *query) ([]byte, error) {
	if err := writeMessage(c, q.upstream); err != nil {
		return nil, err
	}
	reply, err := readMessage(c, math.MaxUint16)
	if err == nil && !q.answeredBy(reply) {
		err = errOtherReply
	}
	return reply, err
}

// overUDP sends the query twice, in case a packet is lost.
func overUDP(c net.Conn, q *query) (_ []byte, err error) {
	buffer := make([]byte, q.udpBytes+1) // one more shows that a reply is too long
	for _, deadline := range []time.Time{time.Now().Add(retryTime), {}} {
		if err = c.SetReadDeadline(deadline); err == nil {
			_, err = c.Write(q.upstream)
		}
		for err == nil {
			var n int
			if n, err = c.Read(buffer); q.answeredBy(buffer[:n]) {
				return buffer[:n], nil
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
	}
	return nil, err
}
