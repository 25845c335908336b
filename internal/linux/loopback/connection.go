package loopback

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const acceptPause = 10 * time.Millisecond

// serve accepts until the listener is closed, or until its deadline has passed and no client waits.
func (r *Relay) serve(ctx context.Context, l *net.TCPListener, way *route) {
	defer l.Close()
	for ctx.Err() == nil {
		switch client, err := l.AcceptTCP(); {
		case err == nil:
			way.hadClient.Store(true)
			r.admit(ctx, client, way)
		case errors.Is(err, net.ErrClosed):
			return
		case !errors.Is(err, os.ErrDeadlineExceeded):
			time.Sleep(acceptPause) // no descriptor is free
		case !hasClient(l) || l.SetDeadline(time.Now().Add(acceptPause)) != nil:
			return
		}
	}
}

// admit waits until the relay has room for another connection.
func (r *Relay) admit(ctx context.Context, client *net.TCPConn, way *route) {
	select {
	case r.slots <- struct{}{}:
		way.work.Add(1)
		go func() {
			finished := sync.OnceFunc(way.work.Done)
			way.carry(ctx, client, finished)
			<-r.slots
			finished()
		}()
	case <-ctx.Done():
		reset(client)
	}
}

// hasClient finds a client that has written and ended before it was accepted.
func hasClient(l *net.TCPListener) (waits bool) {
	raw, err := l.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0) // -1 after a signal: look again
		waits = n != 0
	}) == nil && waits
}

// carry serves one client. If the server is in a child kernel, it calls detach as soon as the client's socket is
// closed. The end of the other side can wait for a paused child, and meanwhile holds only its slot.
func (way *route) carry(ctx context.Context, client *net.TCPConn, detach func()) {
	server, err := way.servers.dial(ctx)
	if err != nil {
		way.failures.Add(1)
		reset(client)
		return
	}
	way.connections.Add(1)
	clientSide := &side{Stream: TCP{client}}
	serverSide := &side{Stream: server}
	end := sync.OnceFunc(func() {
		removed := errors.Is(context.Cause(ctx), errRemoved)
		clientSide.end(removed)
		if way.servers.connect != nil {
			detach()
		}
		serverSide.end(removed)
	})
	defer end()
	defer context.AfterFunc(ctx, end)()
	Join(clientSide, serverSide)
}

// side is one of the two streams of a connection.
type side struct {
	Stream
	writing atomic.Bool
}

func (s *side) Write(b []byte) (int, error) {
	s.writing.Store(true)
	defer s.writing.Store(false)
	return s.Stream.Write(b)
}

// end closes the stream. It sends a reset if the port was removed, or if it cuts off a write: half a reply must not
// look whole. Otherwise the kernel still sends the queued data.
func (s *side) end(removed bool) {
	if removed || s.writing.Load() {
		s.Abort()
	}
	s.Close()
}

func (e end) dial(ctx context.Context) (server Stream, err error) {
	if e.connect != nil {
		return e.connect(ctx, e.port)
	}
	err = e.namespace.Do(func() (err error) {
		for _, a := range e.addresses() {
			var conn *net.TCPConn
			conn, err = new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, netip.AddrPortFrom(a, e.port))
			if err == nil {
				server = TCP{conn}
				break
			}
		}
		return err
	})
	return server, err
}

// Dial connects to a port of this process's localhost.
func Dial(ctx context.Context, port uint16) (Stream, error) {
	return end{namespace: Here, port: port}.dial(ctx)
}
