package forwarder

import (
	"context"
	"errors"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
)

// streamIdleTime is short, because dnsmasq serves only 20 connections at a time.
const streamIdleTime = 500 * time.Millisecond

// streams are idle TCP connections to the servers. With a connection for each query, one
// endpoint could use up the host's ports.
type streams struct {
	mu   sync.Mutex
	idle []*stream
}

type stream struct {
	net.Conn
	server netip.AddrPort
	expiry *time.Timer
}

// forward asks the servers over TCP, each retryTime after the one before it.
func (s *tcpServer) forward(q *query) []byte {
	type result struct {
		server netip.AddrPort
		reply  []byte // nil: none
	}
	var tries sync.WaitGroup
	defer tries.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), QueryTime)
	defer cancel()
	q.servers = s.order.Load().at(time.Now())
	servers := q.servers
	results := make(chan result, len(servers))
	var failure []byte
	for open := 0; open+len(servers) > 0; {
		if len(servers) > 0 {
			server := servers[0]
			servers, open = servers[1:], open+1
			tries.Go(func() { results <- result{server, s.streams.ask(ctx, server, q)} })
		}
		select {
		case <-time.After(retryTime):
		case r := <-results:
			if open--; r.reply == nil {
				continue
			}
			s.replies.Add(1)
			if !failed(r.reply) {
				s.reorder(r.server, q, time.Now())
				return q.finish(r.reply, math.MaxUint16)
			}
			failure, q.failedAt = r.reply, append(q.failedAt, r.server)
		}
	}
	if failure != nil {
		return q.finish(failure, math.MaxUint16)
	}
	return q.empty(dns.RCodeServerFailure)
}

// ask returns nil if the server gives no reply.
func (p *streams) ask(ctx context.Context, server netip.AddrPort, q *query) []byte {
	if old := p.take(func(s *stream) bool { return s.server == server }); old != nil {
		if reply := p.exchange(ctx, old, q); reply != nil { // else the server has closed it
			return reply
		}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", server.String())
	if err != nil {
		return nil
	}
	return p.exchange(ctx, &stream{Conn: conn, server: server}, q)
}

func (p *streams) exchange(ctx context.Context, s *stream, q *query) []byte {
	inTime := context.AfterFunc(ctx, func() { s.Close() })
	sendErr := writeMessage(s, q.upstream)
	reply, err := readMessage(s, math.MaxUint16)
	if !inTime() || errors.Join(sendErr, err) != nil || !q.answeredBy(reply) {
		s.Close()
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, s)
	s.expiry = time.AfterFunc(streamIdleTime, func() {
		if p.take(func(o *stream) bool { return o == s }) != nil {
			s.Close()
		}
	})
	return reply
}

// take removes the newest wanted connection, so that spare ones expire.
func (p *streams) take(wanted func(*stream) bool) *stream {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, s := range slices.Backward(p.idle) {
		if wanted(s) {
			s.expiry.Stop()
			p.idle = slices.Delete(p.idle, i, i+1)
			return s
		}
	}
	return nil
}
