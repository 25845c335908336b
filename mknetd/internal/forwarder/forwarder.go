// Package forwarder passes the DNS queries of untrusted clients on to DNS servers, over UDP
// and TCP. It has no cache. Its caller decides about each name, and sees each answer before
// the client does.
package forwarder

import (
	"errors"
	"net/netip"
	"sync/atomic"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
)

const (
	// retryTime is the wait before the next server gets the query too. Clients repeat a query
	// after 1 to 5 s.
	retryTime = 500 * time.Millisecond
	// QueryTime is the wait for any server's reply. Then the client gets SERVFAIL.
	QueryTime = 8 * time.Second
)

// ErrDenied is the result of Admit for a name that the client may not resolve.
var ErrDenied = errors.New("the name is not allowed")

// Pass is the permission for one query.
type Pass struct {
	HideIPv6 bool
	// Open, if not nil, runs before the client gets a reply with answers. An error becomes SERVFAIL.
	Open func(Answer) error
}

// Forwarder serves clients. Set the fields and call SetServers first.
type Forwarder struct {
	// Admit decides about a name, which is in lower case and has no final dot. ErrDenied
	// becomes NXDOMAIN, because musl ends its search at other codes; other errors SERVFAIL.
	Admit func(client netip.Addr, name string, kind uint16) (Pass, error)
	// Silent reports that a query has failed, and that no server has replied to any other
	// query meanwhile.
	Silent func()
	// Rate limits one client's queries over TCP, per second; 0: no limit. The kernel limits UDP.
	Rate int

	order   atomic.Pointer[order]
	replies atomic.Uint64
}

// begin returns a query for the servers, or a reply for the client, or neither.
func (f *Forwarder) begin(client netip.Addr, message []byte) (*query, []byte) {
	q, code := parseQuery(message)
	if q == nil {
		return nil, nil
	}
	if code != dns.RCodeSuccess {
		return nil, q.empty(code)
	}
	var err error
	switch q.pass, err = f.Admit(client, q.name, uint16(q.question.Type)); {
	case errors.Is(err, ErrDenied):
		return nil, q.empty(dns.RCodeNameError)
	case err != nil:
		return nil, q.empty(dns.RCodeServerFailure)
	case q.prepare() != nil:
		return nil, q.empty(dns.RCodeFormatError)
	}
	return q, nil
}

// withinShare returns true if a client may have one more of something. Its limit shrinks as
// the node's supply runs out, so that the first one is always there for a quiet client.
func withinShare(own, limit, all, supply int) bool {
	return own == 0 || own < min(limit, (supply-all)/8)
}
