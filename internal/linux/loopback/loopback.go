// Package loopback relays TCP ports between the host and the loopback of a network namespace.
//
// No packet can do that: each namespace has its own 127.0.0.1, and many servers listen only there.
// The connections pass beside the endpoint's link, so policy and flow records do not see them.
package loopback

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Namespace runs a function so that its new sockets belong to a network namespace.
type Namespace interface{ Do(func() error) error }

// NamespaceFunc makes a Namespace of a function.
type NamespaceFunc func(func() error) error

// Do calls n.
func (n NamespaceFunc) Do(f func() error) error { return n(f) }

// Here is the namespace of this process.
var Here = NamespaceFunc(func(f func() error) error { return f() })

// localhost has both addresses, because clients and servers each choose their own.
var localhost = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

const (
	// maxConnections bounds the descriptors and threads of a relay. More connections wait.
	maxConnections = 4096
	// drainTime lets the last bytes of a namespace's programs arrive after their end.
	drainTime = 2 * time.Second
)

// Count has the connections of one port.
type Count struct {
	Port
	Connections int // have reached a server
	Failures    int // have found none
}

// Relay serves ports until Close. It is safe for concurrent use.
type Relay struct {
	host, inside Namespace
	slots        chan struct{} // one for each connection
	// Connect reaches the servers of published ports, if these are not in inside. Set it before the first Add.
	Connect connector

	mu     sync.Mutex
	routes map[Port]*route
	order  []*route // the oldest first
	closed bool
}

// route is a Port that is open, or was.
type route struct {
	Port
	servers               end
	connections, failures atomic.Int64

	listeners []*net.TCPListener      // nil if the port is closed
	automatic bool                    // PublishServers has opened it
	accept    func(*net.TCPListener)  // serves a listener until abort
	abort     context.CancelCauseFunc // nil if no work runs
	work      sync.WaitGroup
	accepting atomic.Int64 // the listeners that are still served
	hadClient atomic.Bool
}

// end is one side of a Port.
type end struct {
	namespace Namespace
	address   netip.Addr // zero means the loopback
	port      uint16
	connect   connector // replaces namespace for a server; may be nil
}

// connector reaches a port of a localhost that is no namespace of this kernel.
type connector func(ctx context.Context, port uint16) (Stream, error)

func (e end) addresses() []netip.Addr {
	if e.address.IsValid() {
		return []netip.Addr{e.address}
	}
	return localhost
}

// Start listens on all ports, or on none. The loopback of inside must be up.
func Start(host, inside Namespace, ports []Port) (*Relay, error) {
	return StartLimited(host, inside, ports, maxConnections)
}

// StartLimited is Start for a process with many relays, each of which carries so many connections at once.
func StartLimited(host, inside Namespace, ports []Port, connections int) (*Relay, error) {
	r := &Relay{host: host, inside: inside, slots: make(chan struct{}, connections), routes: map[Port]*route{}}
	if _, err := r.Add(ports); err != nil {
		return nil, err
	}
	return r, nil
}

// listen returns its listeners also after an error.
func listen(at end) (listeners []*net.TCPListener, err error) {
	err = at.namespace.Do(func() error {
		for _, a := range at.addresses() {
			network := "tcp6"
			if a.Is4() {
				network = "tcp4" // with "tcp", 0.0.0.0 would open IPv6 too
			}
			l, err := net.ListenTCP(network, net.TCPAddrFromAddrPort(netip.AddrPortFrom(a, at.port)))
			if len(listeners) > 0 && (errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.EAFNOSUPPORT)) {
				continue // IPv6 is off
			} else if err != nil {
				return err
			}
			listeners = append(listeners, l)
		}
		return nil
	})
	return listeners, err
}

// Close frees the ports, gives open connections a moment to finish, and returns the counts.
// You may call it twice.
func (r *Relay) Close() []Count {
	r.drain()
	return r.Counts()
}

func (r *Relay) drain() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	var aborts []context.CancelCauseFunc
	for _, way := range r.order {
		for _, l := range way.listeners {
			_ = l.SetDeadline(time.Now()) // serve then closes it
		}
		way.listeners = nil
		if way.abort != nil {
			aborts = append(aborts, way.abort)
		}
	}
	limit := time.AfterFunc(drainTime, func() {
		for _, abort := range aborts {
			abort(nil)
		}
	})
	defer limit.Stop()
	for _, way := range r.order {
		way.work.Wait()
	}
}

// Counts has an entry for each port that has ever been open. Beyond maxRoutes, unused automatic ports are missing.
func (r *Relay) Counts() (counts []Count) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, way := range r.order {
		counts = append(counts, Count{way.Port, int(way.connections.Load()), int(way.failures.Load())})
	}
	return counts
}
