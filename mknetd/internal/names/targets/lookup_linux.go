package targets

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/internal/linux/unixfd"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/mknetd/internal/names/forwarder"
)

const (
	maxCached = 4096
	// maxRunning limits the lookups for one address of an endpoint.
	maxRunning = 128
)

var errBusy = fmt.Errorf("the workload waits for %d other lookups", maxRunning)

// Site is what the host knows about a name or an address. It has no verdict, so all endpoints can share it.
type Site struct {
	Addresses []listed.Address // never empty
	Aliases   []string
	TTL       time.Duration
	Failure   string // why the request must fail

	Unanswered bool // the servers have said neither an address, nor that there is none
	Late       bool // a query has had no reply in time
}

// Cache asks the DNS proxy's worker, and keeps the sites for their TTL. It is safe for concurrent use.
type Cache struct {
	socket *net.UnixConn

	mu      sync.Mutex
	entries map[string]*entry
	running map[netip.Addr]int // lookups, by client
}

// entry is the latest lookup of a host. The cache's mutex guards it.
type entry struct {
	site    Site
	ready   chan struct{} // closed when site may be used
	expires time.Time     // zero while the lookup runs
}

// Socket returns an end of the socket for requests, and closes the file.
func Socket(file *os.File) (*net.UnixConn, error) {
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		return nil, fmt.Errorf("open the socket for lookups: %w", err)
	}
	return conn.(*net.UnixConn), nil
}

// NewCache takes the socket on which the worker reads requests.
func NewCache(socket *net.UnixConn) *Cache {
	return &Cache{socket: socket, entries: map[string]*entry{}, running: map[netip.Addr]int{}}
}

// LookUp returns the site of a name or an address.
func (c *Cache) LookUp(client netip.Addr, host string) (Site, error) {
	e, err := c.entryOf(client, host)
	if err != nil {
		return Site{}, err
	}
	<-e.ready
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.site.Failure != "" {
		return Site{}, errors.New(e.site.Failure)
	}
	return e.site, nil
}

// entryOf starts a lookup if one is due. If the last one was late, requests do not wait for the next.
func (c *Cache) entryOf(client netip.Addr, host string) (*entry, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.entries[host]
	if old != nil && (old.expires.IsZero() || time.Now().Before(old.expires)) {
		return old, nil
	}
	if c.running[client] >= maxRunning {
		return nil, errBusy
	}
	for other := range c.entries { // in random order
		if len(c.entries) < maxCached {
			break
		}
		delete(c.entries, other)
	}
	e := &entry{ready: make(chan struct{})}
	release := sync.OnceFunc(func() { close(e.ready) })
	if old != nil && old.site.Failure == "" {
		e.site = old.site
	}
	if e.site.Late {
		release()
	}
	c.entries[host] = e
	c.running[client]++
	go c.run(client, host, e, release) // it ends at the deadline of ask
	return e, nil
}

func (c *Cache) run(client netip.Addr, host string, e *entry, release func()) {
	defer release()
	err := ask(c.socket, host, func(site Site) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if site.Unanswered && e.site.Addresses != nil { // silence does not make an inner name an outside one
			site.Addresses = e.site.Addresses
			site.Aliases = e.site.Aliases
		}
		e.site = site
		release()
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		e.site = Site{Failure: "the DNS proxy does not answer: " + err.Error()}
	}
	e.expires = time.Now().Add(e.site.TTL)
	c.running[client]--
	if c.running[client] == 0 {
		delete(c.running, client)
	}
}

// ask sends the host in one datagram, with a socket for the replies. A late lookup has two.
func ask(shared *net.UnixConn, host string, use func(Site)) error {
	ours, theirs, err := unixfd.ConnPair(unix.SOCK_STREAM, "lookup")
	if err != nil {
		return err
	}
	defer ours.Close()
	deadline := time.Now().Add(forwarder.QueryTime + time.Second)
	_ = shared.SetWriteDeadline(deadline) // Send fails too
	_, err = fdpass.Send(shared, []byte(host), theirs)
	if err := errors.Join(err, theirs.Close(), ours.SetReadDeadline(deadline)); err != nil {
		return err
	}
	replies := json.NewDecoder(ours)
	for {
		var site Site
		if err := replies.Decode(&site); err != nil {
			return err
		}
		use(site)
		if !replies.More() {
			return nil
		}
	}
}
