// Package dockerdns answers at 127.0.0.11, the DNS server of a Docker container. dockerd knows the
// container's siblings. All other queries leave by the container's link, where the policy meets them.
// A container of podman has the same relay, with Siblings in place of dockerd.
//
// Only mknetd reaches dockerd, which could pass a query on from the host's namespace.
// mknetd holds the sockets, but parses no query. A query makes it start a worker without privileges
// in the container's network namespace, which ends when it is idle.
package dockerdns

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/confined"
	"mknet/internal/linux/fdpass"
	"mknet/internal/linux/netns"
	"mknet/internal/linux/unixfd"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/nft"
)

const (
	dnsPort      = 53
	restartPause = 200 * time.Millisecond
)

var (
	dockerd = netip.MustParseAddr("127.0.0.11")
	// ownSource marks mknetd's queries to dockerd, which must not go to the worker.
	ownSource = netip.MustParseAddr("127.0.0.12")
	// listenAt leaves port 53 to a DNS server in the container.
	listenAt = netip.MustParseAddrPort("127.0.0.1:553")
)

// table comes before dockerd's own DNAT of 127.0.0.11:53. It stays while mknetd restarts.
func table(secretMark uint32) nft.Table {
	const (
		network, transport = unix.NFT_PAYLOAD_NETWORK_HEADER, unix.NFT_PAYLOAD_TRANSPORT_HEADER
		unreachable        = 3
		quotedPortAt       = 8 + 20 + 2 // behind the headers of ICMP and IP, and the source port
		raw, beforeDNAT    = -300, -101
	)
	port := binary.BigEndian.AppendUint16(nil, listenAt.Port())
	redirect := slices.Concat(
		nft.Not(nft.Header(network, nft.Source, ownSource.AsSlice())),
		nft.Header(transport, 2, []byte{0, dnsPort}),
		[]nft.Expression{&expr.Immediate{Register: nft.Register, Data: port}, &expr.Redir{RegisterProtoMin: nft.Register}})
	var queries [][]nft.Expression
	for _, server := range [][]byte{dockerd.AsSlice(), podmanServers} {
		to := nft.Header(network, nft.Destination, server)
		queries = append(queries, slices.Concat(nft.Protocol(unix.IPPROTO_UDP), to, redirect), slices.Concat(nft.Protocol(unix.IPPROTO_TCP), to, redirect))
	}
	// A client gives up at once if the port is closed. Without the error it asks again, and finds the next mknetd.
	closed := slices.Concat(nft.Protocol(unix.IPPROTO_ICMP), nft.Header(transport, 0, []byte{unreachable}),
		nft.Header(transport, quotedPortAt, port), []nft.Expression{nft.Drop})
	return nft.Table{Name: "mknet-dns", Chains: []nft.Chain{
		{Name: "placeholder", Hook: nft.Output, Priority: raw, Rules: [][]nft.Expression{dropForwardable()}},
		{Name: "closed", Hook: nft.Output, Priority: raw, Rules: [][]nft.Expression{closed}},
		{Name: "queries", Hook: nft.Output, Priority: beforeDNAT, NAT: true, Rules: queries},
		{Name: "dockerd", Hook: nft.Postrouting, Rules: onlyFromMknetd(secretMark)},
	}}
}

// dropForwardable is for packets to the Placeholder that lack the TTL 1 of askResolver, such as the resets
// and ACKs of a closed socket. In a user namespace, the kernel refuses a rule that sets the TTL.
func dropForwardable() []nft.Expression {
	const network, ttlAt = unix.NFT_PAYLOAD_NETWORK_HEADER, 8
	return slices.Concat(nft.Header(network, nft.Destination, Placeholder.AsSlice()),
		nft.Not(nft.Header(network, ttlAt, []byte{1})), []nft.Expression{nft.Drop})
}

// Relay serves one container.
type Relay struct {
	ns       *netns.Namespace
	sockets  []socket // UDP, TCP
	siblings *Siblings
	servers  func() []string
	way      atomic.Pointer[func() Way]
	log      *slog.Logger
	stop     context.CancelFunc
	work     sync.WaitGroup
	running  sync.Mutex // held while a worker runs

	secretMark uint32 // of mknetd's packets to dockerd; never 0
}

type socket interface {
	syscall.Conn
	io.Closer
}

// Start serves the namespace at path until Close. Each new worker gets the addresses from servers.
// Without any, way decides about each query.
func Start(path string, siblings *Siblings, servers func() []string, way func() Way, log *slog.Logger) (*Relay, error) {
	ns, err := netns.Open(path)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	r := &Relay{ns: ns, siblings: siblings, servers: servers, log: log, stop: stop}
	r.secretMark = 1 + rand.Uint32N(math.MaxUint32)
	r.SetWay(way)
	if err = ns.LoopbackUp(); err == nil {
		err = ns.Do(r.listen)
	}
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("relay for DNS: %w", err)
	}
	for _, s := range r.sockets {
		r.work.Go(func() { r.watch(ctx, s) })
	}
	return r, nil
}

func (r *Relay) listen() error {
	udp, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(listenAt))
	if err != nil {
		return err
	}
	r.sockets = append(r.sockets, udp)
	tcp, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(listenAt))
	if err != nil {
		return err
	}
	defer tcp.Close()
	var file *os.File
	if file, err = tcp.File(); err != nil { // a listener's RawConn cannot wait
		return err
	}
	r.sockets = append(r.sockets, file)
	conn, err := table(r.secretMark).Make()
	if err == nil {
		r.work.Go(func() { _ = conn.Close() }) // this can wait for the kernel, and the container need not
	}
	return err
}

func hasQuery(fd uintptr) bool { return unixfd.Readable(int(fd), 0) }

// watch runs a worker whenever a query waits at the socket.
func (r *Relay) watch(ctx context.Context, s socket) {
	raw, err := s.SyscallConn()
	for logged := false; err == nil && ctx.Err() == nil && raw.Read(hasQuery) == nil; {
		if r.running.TryLock() {
			if err := r.runWorker(ctx); err != nil && ctx.Err() == nil && !logged {
				logged = true
				r.log.Warn("the DNS relay of a container has failed, and starts again at the next query", "netns", r.ns.String(), "err", err)
			}
			r.running.Unlock()
		}
		wakeup.Sleep(ctx, restartPause)
	}
}

func (r *Relay) runWorker(ctx context.Context) error {
	var worker *confined.Worker
	env := []string{"GOMAXPROCS=1", serversEnv + "=" + strings.Join(r.servers(), " ")}
	frames, theirs, err := unixfd.ConnPair(unix.SOCK_SEQPACKET, WorkerName)
	if err != nil {
		return err
	}
	defer frames.Close()
	err = fdpass.Control(r.sockets[0], func(udp int) error {
		return fdpass.Control(r.sockets[1], func(tcp int) error {
			return r.ns.Do(func() (err error) {
				worker, err = confined.Start(WorkerName, env, udp, tcp, int(theirs.Fd()))
				return err
			})
		})
	})
	_ = theirs.Close() // the worker has its own
	if err != nil {
		return err
	}
	ctx, ended := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() { r.siblings.send(ctx, worker) })
	sender.Go(func() { r.serveWorker(ctx, frames) })
	defer func() { ended(); worker.Close(); sender.Wait() }()
	defer context.AfterFunc(ctx, func() { worker.Close() })()
	_, _ = worker.Read(make([]byte, 1))     // it writes nothing, so this waits for its end
	_ = unix.Kill(worker.PID, unix.SIGKILL) // it has no state
	var status unix.WaitStatus
	if _, err = unix.Wait4(worker.PID, &status, 0, nil); err == nil && status.ExitStatus() != 0 {
		err = errors.New(WorkerName + " has ended early")
	}
	return err
}

// Close gives 127.0.0.11 back to dockerd.
func (r *Relay) Close() {
	r.stop()
	for _, s := range r.sockets {
		_ = s.Close() // mknetd has written nothing
	}
	r.work.Wait()
	if err := r.ns.Do(func() error { _, err := table(r.secretMark).Remove(); return err }); err != nil {
		r.log.Warn("cannot remove the DNS relay's table from a container", "netns", r.ns.String(), "err", err)
	}
	r.ns.Close()
}
