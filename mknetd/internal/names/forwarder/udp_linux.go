package forwarder

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxPending  = 128  // queries of one client at the servers
	maxWaiting  = 1024 // further ones, which wait for their turn
	nodePending = 4096
	nodeWaiting = 32768
)

// datagram is a query with its sender, and the host's address from which the reply must come.
type datagram struct {
	*query
	from  netip.AddrPort
	local netip.Addr
}

type udpClient struct {
	pending int
	waiting []datagram
}

type udpServer struct {
	*Forwarder
	socket  syscall.RawConn
	queries sync.WaitGroup

	mu               sync.Mutex
	clients          map[netip.Addr]*udpClient
	pending, waiting int
}

// ServeUDP answers on a socket with IP_PKTINFO or IPV6_RECVPKTINFO, which other processes may
// share. When ctx ends it reads no more queries, finishes the others, and returns.
func (f *Forwarder) ServeUDP(ctx context.Context, conn *net.UDPConn) error {
	socket, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	s := &udpServer{Forwarder: f, socket: socket, clients: map[netip.Addr]*udpClient{}}
	defer s.queries.Wait()
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })()
	buffer, control := make([]byte, maxQueryBytes), make([]byte, unix.CmsgSpace(unix.SizeofInet6Pktinfo))
	for {
		n, _, _, from, err := conn.ReadMsgUDPAddrPort(buffer, control)
		if err != nil && ctx.Err() != nil {
			return nil
		} else if err != nil {
			return fmt.Errorf("read a query: %w", err)
		}
		q, reply := f.begin(from.Addr(), buffer[:n])
		if d := (datagram{q, from, destination(from.Addr(), control)}); q != nil {
			s.enter(d)
		} else if reply != nil {
			s.send(d, reply)
		}
	}
}

// destination reads a struct in_pktinfo or in6_pktinfo.
func destination(from netip.Addr, control []byte) netip.Addr {
	const ipv4At = 8 // ipi_addr
	if from.Is4() {
		return netip.AddrFrom4([4]byte(control[unix.CmsgLen(ipv4At):]))
	}
	return netip.AddrFrom16([16]byte(control[unix.CmsgLen(0):]))
}

// send drops a reply that cannot leave at once. WriteMsgUDP would hold up all other clients.
func (s *udpServer) send(d datagram, reply []byte) {
	var to unix.Sockaddr
	var source []byte
	if client, port := d.from.Addr(), int(d.from.Port()); client.Is4() {
		to, source = &unix.SockaddrInet4{Addr: client.As4(), Port: port}, unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: d.local.As4()})
	} else {
		to, source = &unix.SockaddrInet6{Addr: client.As16(), Port: port}, unix.PktInfo6(&unix.Inet6Pktinfo{Addr: d.local.As16()})
	}
	_ = s.socket.Control(func(fd uintptr) { // the client asks again
		_ = unix.Sendmsg(int(fd), reply, source, to, unix.MSG_DONTWAIT)
	})
}

func (s *udpServer) enter(d datagram) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clients[d.from.Addr()]
	if c == nil {
		c = &udpClient{}
		s.clients[d.from.Addr()] = c
	}
	if !withinShare(len(c.waiting), maxWaiting, s.waiting, nodeWaiting) {
		s.count(d.query, Dropped)
		return
	}
	c.waiting = append(c.waiting, d)
	s.waiting++
	s.advanceLocked(c)
}

// advanceLocked starts as many of the client's waiting queries as its share allows.
func (s *udpServer) advanceLocked(c *udpClient) {
	for len(c.waiting) > 0 && withinShare(c.pending, maxPending, s.pending, nodePending) {
		d := c.waiting[0]
		c.waiting[0], c.waiting = datagram{}, c.waiting[1:]
		s.waiting--
		c.pending++
		s.pending++
		s.queries.Go(func() {
			s.send(d, s.resolve(d.query, "udp", d.udpBytes))
			s.leave(c, d.from.Addr())
		})
	}
}

func (s *udpServer) leave(c *udpClient, address netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.pending--
	s.pending--
	if s.advanceLocked(c); c.pending == 0 {
		delete(s.clients, address)
	}
}
