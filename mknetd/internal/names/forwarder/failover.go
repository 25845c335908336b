package forwarder

import (
	"context"
	"slices"
	"time"
)

// The first server is often the only one that knows a site's own names. So a query waits for
// it as long as a client would, unless the server also ignores our probes.
const (
	// QueryTime is the wait for any server's reply. Then the client gets SERVFAIL.
	QueryTime = 8 * time.Second
	// slowTime is the wait for a server that is alive, as in resolv.conf(5).
	slowTime = 5 * time.Second
	// retryTime is the wait before a datagram is sent again, and before the probes begin.
	retryTime = 500 * time.Millisecond
	// After doubtTime without a reply to a probe, the next server gets the query too.
	doubtTime = time.Second
	// After deadTime, a later server's negative reply counts, and the silent one is asked last.
	deadTime = 3 * time.Second

	tickTime = 100 * time.Millisecond
)

// try is a query at one server.
type try struct {
	server *server
	began  time.Time
	ended  bool
	reply  []byte // nil: none
}

// awaited returns true if the server may be merely slow.
func (t *try) awaited(now time.Time, silence time.Duration) bool {
	return !t.ended && now.Sub(t.began) < slowTime && t.server.silence(now) < silence
}

// forward asks the servers in their order. It returns nil if none replies.
func (f *Forwarder) forward(q *query, network string) []byte {
	began := time.Now()
	servers := f.order(began)
	var tries []try
	var waiting *conn
	// Most replies come at once. Goroutines and timers would cost more than such an exchange.
	if network == "udp" && len(servers) > 0 && servers[0].silence(began) == 0 && began.Sub(q.arrived) < QueryTime-tickTime {
		var reply []byte
		if reply, waiting = servers[0].askBriefly(q, began); reply != nil && !failed(reply) {
			return reply
		} else if reply != nil {
			tries = []try{{server: servers[0], began: began, ended: true, reply: reply}}
		}
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel() // ends the other tries
	type result struct {
		try   int
		reply []byte
	}
	results := make(chan result, len(servers))
	tick := time.NewTicker(tickTime)
	defer tick.Stop()
	for now := began; ; now = time.Now() {
		reply, next, done := decide(tries, len(tries) < len(servers), now)
		if done || now.Sub(q.arrived) >= QueryTime {
			return reply
		}
		if i := len(tries); next {
			tries = append(tries, try{server: servers[i], began: now})
			go func(old *conn) { results <- result{i, servers[i].ask(ctx, network, q, old)} }(waiting)
			waiting = nil
		}
		select {
		case r := <-results:
			if tries[r.try].ended, tries[r.try].reply = true, r.reply; r.reply == nil {
				servers[r.try].probe()
			}
		case <-tick.C:
			if time.Since(began) >= retryTime {
				for _, s := range servers { // all at once, in case several are down
					s.probe()
				}
			}
		}
	}
}

// decide returns the best reply so far, and whether to ask the next server or to stop.
func decide(tries []try, more bool, now time.Time) (best []byte, next, done bool) {
	var pending, awaited bool
	for _, t := range tries {
		if t.reply != nil && !failed(t.reply) {
			// A public server's NXDOMAIN says nothing about an internal name.
			return t.reply, false, !awaited || codeOf(t.reply) == 0 && hasAnswers(t.reply)
		}
		if t.reply != nil {
			best = t.reply
		}
		pending, awaited = pending || !t.ended, awaited || t.awaited(now, deadTime)
	}
	if more {
		return best, !slices.ContainsFunc(tries, func(t try) bool { return t.awaited(now, doubtTime) }), false
	}
	return best, false, !pending || best != nil && !awaited
}

// order puts dead servers last. One query a second still goes to them first, because a
// firewall may drop only our probes.
func (f *Forwarder) order(now time.Time) []*server {
	var first, last []*server
	for _, s := range *f.servers.Load() {
		if s.silence(now) < deadTime || s.trials.AllowN(now, 1) {
			first = append(first, s)
		} else {
			last = append(last, s)
		}
	}
	return append(first, last...)
}
