package dockerdns

import (
	"encoding/json"
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
	"golang.org/x/time/rate"

	"mknet/mknetd/internal/kernel/confined"
	"mknet/mknetd/internal/names/forwarder"
)

// WorkerName is the argv[0] with which main must call Work.
const WorkerName = "mknetd-docker-dns"

const (
	serversEnv = "SERVERS"
	idleTime   = 30 * time.Second
	maxQueries = 512 // at once; more wait in the sockets
	maxClients = 64  // over TCP
	// maxRate bounds the CPU time that a container takes outside its cgroup, in queries a second.
	maxRate = 2000
	// askTime lets the resolver try all its servers.
	askTime = forwarder.QueryTime + time.Second
)

type worker struct {
	servers []netip.Addr
	zones   atomic.Pointer[[]Zone] // nil in Docker
	first   atomic.Int64           // the server that has replied last
	idle    *time.Timer
	pace    *rate.Limiter
}

// Work gives up root and all files, and relays queries until it is idle or mknetd ends.
func Work() error {
	udp, udpErr := net.FilePacketConn(os.NewFile(confined.FirstDescriptor, "udp"))
	tcp, tcpErr := net.FileListener(os.NewFile(confined.FirstDescriptor+1, "tcp"))
	if err := errors.Join(udpErr, tcpErr, confined.Enter(dnsPort)); err != nil {
		return err
	}
	ended := make(chan error)
	w := &worker{pace: rate.NewLimiter(maxRate, maxQueries), idle: time.AfterFunc(idleTime, func() { ended <- nil })}
	for text := range strings.FieldsSeq(os.Getenv(serversEnv)) {
		if a, err := netip.ParseAddr(text); err == nil {
			w.servers = append(w.servers, a)
		}
	}
	mknetd := json.NewDecoder(os.Stdin)
	if !w.readZones(mknetd) {
		return nil
	}
	// All goroutines end with the process.
	go func() { ended <- w.serveUDP(udp) }()
	go func() { ended <- w.serveTCP(netutil.LimitListener(tcp, maxClients)) }()
	go func() {
		for w.readZones(mknetd) {
		}
		ended <- nil
	}()
	return <-ended
}

func (w *worker) serveUDP(conn net.PacketConn) error {
	for slots := make(chan struct{}, maxQueries); ; {
		slots <- struct{}{}
		query := make([]byte, dns.DefaultMsgSize)
		n, client, err := conn.ReadFrom(query)
		if err != nil {
			return err
		}
		go func() {
			if reply := w.answer("udp", query[:n]); reply != nil {
				_, _ = conn.WriteTo(reply, client) // the client asks again
			}
			<-slots
		}()
	}
}

func (w *worker) serveTCP(listener net.Listener) error {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		time.Sleep(w.pace.Reserve().Delay())
		go w.serveClient(&dns.Conn{Conn: conn})
	}
}

func (w *worker) serveClient(client *dns.Conn) {
	defer client.Close()
	for client.SetDeadline(time.Now().Add(idleTime)) == nil {
		query, err := client.ReadMsgHeader(nil)
		if err != nil {
			return
		}
		reply := w.answer("tcp", query)
		if reply == nil {
			return
		}
		_, _ = client.Write(reply) // the next read fails too
	}
}

// answer passes messages on unchanged. It returns nil if no server replies.
func (w *worker) answer(network string, query []byte) []byte {
	w.idle.Reset(idleTime)
	time.Sleep(w.pace.Reserve().Delay())
	parsed := new(dns.Msg)
	if parsed.Unpack(query) != nil {
		return nil
	}
	reply, final := w.askSiblings(network, parsed, query)
	for i, first := 0, int(w.first.Load()); !final && i < len(w.servers); i++ {
		at := (first + i) % len(w.servers)
		var next []byte
		if next, final = ask(network, w.servers[at], query); next != nil {
			reply = next
		}
		if final {
			w.first.Store(int64(at))
		}
	}
	return reply
}

// ask also reports whether the reply ends the search. dockerd has SERVFAIL for all but the siblings.
func ask(network string, server netip.Addr, query []byte) (reply []byte, final bool) {
	dialer := net.Dialer{Deadline: time.Now().Add(askTime)}
	if server == dockerd && network == "udp" {
		dialer.LocalAddr = &net.UDPAddr{IP: ownSource.AsSlice()}
	} else if server == dockerd {
		dialer.LocalAddr = &net.TCPAddr{IP: ownSource.AsSlice()}
	}
	plain, err := dialer.Dial(network, netip.AddrPortFrom(server, dnsPort).String())
	if err != nil {
		return nil, false
	}
	defer plain.Close()
	conn, header := &dns.Conn{Conn: plain, UDPSize: dns.DefaultMsgSize}, dns.Header{}
	if err = conn.SetDeadline(dialer.Deadline); err == nil {
		_, err = conn.Write(query)
	}
	if err == nil {
		reply, err = conn.ReadMsgHeader(&header)
	}
	code := header.Bits & 0xf
	return reply, err == nil && code != dns.RcodeServerFailure && code != dns.RcodeRefused
}
