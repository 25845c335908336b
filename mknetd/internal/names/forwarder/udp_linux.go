package forwarder

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// datagram is a message with its sender, and the host's address from which the reply must come.
type datagram struct {
	message []byte
	arrived time.Time
	from    netip.AddrPort
	local   netip.Addr
}

type udpServer struct {
	*Forwarder
	socket  syscall.RawConn
	queue   *queue
	workers sync.WaitGroup
}

// ServeUDP answers on a socket with IP_PKTINFO or IPV6_RECVPKTINFO, which other processes may
// share. When ctx ends it reads no more queries, finishes the others, and returns.
func (f *Forwarder) ServeUDP(ctx context.Context, conn *net.UDPConn) error {
	socket, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	s := &udpServer{Forwarder: f, socket: socket, queue: newQueue()}
	s.workers.Go(s.answer)
	defer s.workers.Wait()
	defer s.queue.close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })()
	buffer, control := make([]byte, maxQueryBytes), make([]byte, unix.CmsgSpace(unix.SizeofInet6Pktinfo))
	for {
		n, _, _, from, err := conn.ReadMsgUDPAddrPort(buffer, control)
		if err != nil && ctx.Err() != nil {
			return nil
		} else if err != nil {
			return fmt.Errorf("read a query: %w", err)
		}
		queued := s.queue.add(datagram{bytes.Clone(buffer[:n]), time.Now(), from, destination(from.Addr(), control)})
		if !queued && f.Count != nil {
			f.Count(Dropped, 0)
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

// answer serves the queue until it is closed and empty.
func (s *udpServer) answer() {
	for {
		d, ok := s.queue.take()
		if !ok {
			return
		}
		q, reply := s.begin(d.from.Addr(), d.message)
		if q == nil {
			s.finish(d, reply)
			continue
		}
		q.arrived = d.arrived
		// No query may wait for another one's server.
		s.workers.Go(func() { s.finish(d, s.resolve(q, "udp", q.udpBytes)) })
	}
}

func (s *udpServer) finish(d datagram, reply []byte) {
	if reply != nil {
		s.send(d, reply)
	}
	s.queue.done(d.from.Addr())
}
