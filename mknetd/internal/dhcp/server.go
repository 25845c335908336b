// Package dhcp tells guests with a NIC their address (RFC 2131). mknetd owns the sockets,
// but never parses a guest's bytes: one worker process without privileges does that for
// all guests.
package dhcp

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"syscall"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"mknet/mknetd/internal/netns"
	"mknet/spec/endpoint"
)

// Limits for one guest, so that it cannot keep the worker busy. A boot needs two requests.
const (
	requestsPerSecond = 5
	requestBurst      = 20
	maxRequestBytes   = 1500
)

// Server serves any number of guests. You may use it concurrently.
type Server struct {
	log     *slog.Logger
	worker  worker
	readers sync.WaitGroup

	mu      sync.Mutex
	sockets map[endpoint.Generation]net.PacketConn
}

// New returns a server. Its worker starts at the first request.
func New(log *slog.Logger) *Server {
	return &Server{log: log, sockets: map[endpoint.Generation]net.PacketConn{}}
}

// Ensure listens on the endpoint's link. The socket keeps the namespace alive until Remove.
func (s *Server) Ensure(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sockets[ep.Generation] != nil {
		return nil
	}
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var set error
		err := c.Control(func(fd uintptr) {
			// Clients read from packet sockets, and some refuse a checksum that was left to the NIC.
			set = errors.Join(unix.BindToDevice(int(fd), ep.ChildLink()), unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_NO_CHECK, 1))
		})
		return errors.Join(err, set)
	}}
	var socket net.PacketConn
	err := ns.Do(func() (err error) {
		socket, err = config.ListenPacket(ctx, "udp4", fmt.Sprintf(":%d", dhcpv4.ServerPort))
		return err
	})
	if err != nil {
		return err
	}
	s.sockets[ep.Generation] = socket
	s.readers.Go(func() { s.serve(socket, &ep) })
	return nil
}

func (s *Server) serve(socket net.PacketConn, ep *endpoint.Endpoint) {
	limit, warn := rate.NewLimiter(requestsPerSecond, requestBurst), rate.Sometimes{Every: 1000}
	buf := make([]byte, maxRequestBytes)
	for limit.Wait(context.Background()) == nil {
		n, _, err := socket.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		var r reply
		if err == nil {
			r, err = s.worker.ask(request{buf[:n], ep.GuestView(), ep.MTUBytes, ep.DNS})
		}
		if err == nil && r.Message != nil {
			to := &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ClientPort}
			if r.Unicast {
				to.IP = ep.Address.AsSlice()
			}
			_, err = socket.WriteTo(r.Message, to)
		}
		if err != nil {
			warn.Do(func() { s.log.Warn("cannot reply to a DHCP request", "generation", ep.Generation.String(), "err", err) })
		}
	}
}

// Remove closes the endpoint's socket, and reports whether it had one.
func (s *Server) Remove(gen endpoint.Generation) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	socket := s.sockets[gen]
	if socket != nil {
		_ = socket.Close() // UDP has nothing to flush
		delete(s.sockets, gen)
	}
	return socket != nil
}

// Close closes all sockets and ends the worker.
func (s *Server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, socket := range s.sockets {
		_ = socket.Close() // as in Remove
	}
	s.readers.Wait()
	s.worker.stop()
}
