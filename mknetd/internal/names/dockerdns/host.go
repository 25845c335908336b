package dockerdns

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"mknet/internal/linux/hostdns"
)

// A container cannot reach a DNS server on the host's loopback. If the host has no other, the worker shows
// each query to mknetd, which knows the container's present policy, and passes the bytes on unread.

// Way says where a query may go.
type Way byte

// The ways.
const (
	Nowhere    Way = iota // the container may ask no server
	ToResolver            // its link redirects all queries
	ToHost                // it may ask any server
	ToServers             // it may ask only some, by its link
)

// Placeholder is the destination of the queries that a link redirects. Their TTL is 1, so the host
// does not forward one even if the redirection is missing. No real server has this address (RFC 7600).
var Placeholder = netip.MustParseAddr("192.0.0.8")

// A frame has the number of a query, one byte, and a DNS message. The byte has the bits below
// in a query, and the Way in a reply. A query without a message only asks for the Way.
const kindAt, messageAt = 4, 5

const overTCP, forDockerd byte = 1, 2

func kindOf(network string) byte {
	if network == "tcp" {
		return overTCP
	}
	return 0
}

// maxHostQueries bounds the descriptors that one container takes in mknetd. More queries wait.
const maxHostQueries = 128

func frame(number uint32, kind byte, message []byte) []byte {
	return append(append(binary.BigEndian.AppendUint32(nil, number), kind), message...)
}

// readFrames returns when the other side has ended.
func readFrames(conn net.Conn, use func(number uint32, kind byte, message []byte)) {
	buffer := make([]byte, messageAt+dns.MaxMsgSize)
	for {
		n, err := conn.Read(buffer)
		if err != nil || n < messageAt {
			return
		}
		use(binary.BigEndian.Uint32(buffer), buffer[kindAt], append([]byte(nil), buffer[messageAt:n]...))
	}
}

// SetWay sets the function that decides about each query.
func (r *Relay) SetWay(way func() Way) { r.way.Store(&way) }

// serveWorker runs in mknetd until ctx ends.
func (r *Relay) serveWorker(ctx context.Context, worker net.Conn) {
	defer context.AfterFunc(ctx, func() { worker.Close() })()
	var queries sync.WaitGroup
	defer queries.Wait()
	var servers serverOrder
	slots := make(chan struct{}, maxHostQueries)
	readFrames(worker, func(number uint32, kind byte, query []byte) {
		network := "udp"
		if kind&overTCP != 0 {
			network = "tcp"
		}
		slots <- struct{}{}
		queries.Go(func() {
			defer func() { <-slots }()
			var reply []byte
			var way Way
			if kind&forDockerd != 0 {
				reply = r.askDockerd(ctx, network, query)
			} else {
				way = (*r.way.Load())()
			}
			if way == ToHost && len(query) > 0 {
				reply = servers.ask(ctx, network, serversOfHost(), query)
			}
			_, _ = worker.Write(frame(number, byte(way), reply)) // it may have ended
		})
	})
}

func serversOfHost() []netip.AddrPort {
	if servers := hostdns.OfHost(os.DirFS("/")); len(servers) > 0 {
		return servers
	}
	return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:53")} // as resolv.conf(5) says
}

// hostLine is the worker's end.
type hostLine struct {
	conn    net.Conn
	last    atomic.Uint32
	waiting sync.Map // chan hostReply by the query's number
}

type hostReply struct {
	way     Way
	message []byte
}

func (h *hostLine) readReplies() {
	readFrames(h.conn, func(number uint32, way byte, message []byte) {
		if waiter, waits := h.waiting.LoadAndDelete(number); waits {
			waiter.(chan hostReply) <- hostReply{Way(way), message}
		}
	})
}

// ask returns nil if no server replies.
func (h *hostLine) ask(network string, query []byte) []byte {
	reply := h.call(kindOf(network), query)
	if reply.way == ToResolver {
		return askResolver(network, query)
	}
	return reply.message
}

// call returns Nowhere if mknetd does not reply.
func (h *hostLine) call(kind byte, query []byte) hostReply {
	number := h.last.Add(1)
	replied := make(chan hostReply, 1)
	h.waiting.Store(number, replied)
	defer h.waiting.Delete(number)
	if _, err := h.conn.Write(frame(number, kind, query)); err != nil {
		return hostReply{}
	}
	select {
	case <-time.After(idleTime):
		return hostReply{}
	case reply := <-replied:
		return reply
	}
}
