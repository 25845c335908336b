package loopback

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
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
		way.work.Go(func() {
			way.carry(ctx, client)
			<-r.slots
		})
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

func (way *route) carry(ctx context.Context, client *net.TCPConn) {
	defer client.Close()
	server, err := way.dial(ctx)
	if err != nil {
		way.failures.Add(1)
		reset(client)
		return
	}
	defer server.Close()
	way.connections.Add(1)
	defer context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), errRemoved) { // otherwise the kernel still sends what it has
			_ = errors.Join(client.SetLinger(0), server.SetLinger(0)) // they may be closed
		}
		_ = errors.Join(client.Close(), server.Close())
	})()
	var back sync.WaitGroup
	back.Go(func() { pass(client, server) })
	pass(server, client)
	back.Wait()
}

func (way *route) dial(ctx context.Context) (server *net.TCPConn, err error) {
	err = way.servers.namespace.Do(func() (err error) {
		for _, a := range way.servers.addresses() {
			if server, err = new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, netip.AddrPortFrom(a, way.servers.port)); err == nil {
				break
			}
		}
		return err
	})
	return server, err
}

// pass copies one direction, and its end: a FIN stays a FIN, and a reset a reset.
func pass(to, from *net.TCPConn) {
	// Unlike splice(2), a plain copy tells which side has failed, and takes no pipes.
	_, err := io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{from})
	if errors.Is(err, net.ErrClosed) {
		return // the relay ends this connection, and a FIN must not precede its reset
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "read" {
		reset(to)
		return
	}
	_ = to.CloseWrite() // after a failed write, the other direction passes the last reply, and ends
}

func reset(c *net.TCPConn) {
	_ = errors.Join(c.SetLinger(0), c.Close()) // it may be closed
}
