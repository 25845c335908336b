package dockerdns

import (
	"context"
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

	"mknet/internal/linux/confined"
	"mknet/mknetd/internal/names/forwarder"
)

// WorkerName is the argv[0] with which cli.Main calls Work.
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
	// doubtTime is when the worker asks whether the policy has stopped a query. The ICMP error that would tell it
	// may never come, because Linux sends only one a second.
	doubtTime = 100 * time.Millisecond
)

type worker struct {
	servers []netip.AddrPort
	order   serverOrder
	host    hostLine                // serves if there are no servers
	zones   atomic.Pointer[[]*Zone] // nil in Docker
	idle    *time.Timer
	pace    *rate.Limiter
}

// Work gives up root and all files, and relays queries until it is idle or mknetd ends.
func Work() error {
	udp, udpErr := net.FilePacketConn(os.NewFile(confined.FirstDescriptor, "udp"))
	tcp, tcpErr := net.FileListener(os.NewFile(confined.FirstDescriptor+1, "tcp"))
	host, hostErr := net.FileConn(os.NewFile(confined.FirstDescriptor+2, "host"))
	if err := errors.Join(udpErr, tcpErr, hostErr, confined.Enter(dnsPort)); err != nil {
		return err
	}
	ended := make(chan error)
	w := &worker{pace: rate.NewLimiter(maxRate, maxQueries), idle: time.AfterFunc(idleTime, func() { ended <- nil })}
	w.host.conn = host
	for text := range strings.FieldsSeq(os.Getenv(serversEnv)) {
		if a, err := netip.ParseAddr(text); err == nil {
			w.servers = append(w.servers, netip.AddrPortFrom(a, dnsPort))
		}
	}
	mknetd := json.NewDecoder(os.Stdin)
	if !w.readZones(mknetd) {
		return nil
	}
	// All goroutines end with the process.
	go w.host.readReplies()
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
	if final {
		return reply
	}
	if better := w.askServers(network, query); better != nil {
		return better
	}
	return reply
}

func (w *worker) askServers(network string, query []byte) []byte {
	if len(w.servers) == 0 {
		return w.host.ask(network, query)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	doubt := time.AfterFunc(doubtTime, func() {
		if w.host.call(0, nil).way == Nowhere {
			cancel()
		}
	})
	defer doubt.Stop()
	return w.order.ask(ctx, network, w.servers, query)
}
