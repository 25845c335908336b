package forwarder

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/time/rate"
)

// server is a DNS server. Only our own probes can make it look dead: a client can always find
// a name that gets no reply, and must not change the answers of other clients by it.
type server struct {
	address netip.AddrPort
	trials  *rate.Limiter
	listed  context.Context // ends when SetServers removes it
	remove  context.CancelFunc
	wasUp   atomic.Bool // it has answered a probe

	mu      sync.Mutex
	heard   time.Time // its last reply
	probed  time.Time // the first probe since then; zero: none
	probing bool
	idle    []*conn
}

// SetServers replaces the servers. A zone is a link's index. Do not call it concurrently.
func (f *Forwarder) SetServers(addresses []netip.AddrPort) {
	var servers []*server
	for _, a := range addresses {
		s := &server{address: a, trials: rate.NewLimiter(1, 1)}
		s.listed, s.remove = context.WithCancel(context.Background())
		servers = append(servers, s)
	}
	if old := f.servers.Swap(&servers); old != nil {
		for _, s := range *old {
			s.remove()
		}
	}
}

// Silent returns the servers if all of them ignore our probes now, and else nil.
func (f *Forwarder) Silent() (all []netip.AddrPort) {
	servers := *f.servers.Load()
	if slices.ContainsFunc(servers, func(s *server) bool { return s.silence(time.Now()) < doubtTime }) {
		return nil
	}
	for _, s := range servers {
		all = append(all, s.address)
	}
	return all
}

// silence returns how long the server has ignored our probes.
func (s *server) silence(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.probed.IsZero() {
		return 0
	}
	return now.Sub(s.probed)
}

// probe begins to ask the server until it replies, unless it has just done so.
func (s *server) probe() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.heard) < retryTime {
		return
	}
	if s.probed.IsZero() {
		s.probed = time.Now()
	}
	if !s.probing {
		s.probing = true
		go s.keepProbing()
	}
}

func (s *server) keepProbing() {
	for more := true; more; {
		// A server answers or refuses this question without asking another one (RFC 4892).
		q := &query{name: "id.server", udpBytes: plainBytes, question: dns.Question{Name: dns.MustNewName("id.server."), Type: dns.TypeTXT, Class: dns.ClassCHAOS}}
		ctx, cancel := context.WithTimeout(s.listed, deadTime)
		if pause := time.After(doubtTime); q.prepare() != nil || s.ask(ctx, "udp", q, nil) == nil {
			s.mu.Lock()
			if doubted := time.Now().Add(-doubtTime); s.probed.After(doubted) { // an error needs no wait
				s.probed = doubted
			}
			s.mu.Unlock()
			<-pause
		} else {
			s.wasUp.Store(true)
		}
		cancel()
		s.mu.Lock()
		more = !s.probed.IsZero() && s.listed.Err() == nil
		s.probing = more
		s.mu.Unlock()
	}
}
