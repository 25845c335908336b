package check

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// resendTime is the wait for a datagram before it is sent again. The vsock of Multikernel Linux can lose messages.
const resendTime = time.Second

// dial connects the host to an endpoint. The socket is bound to the endpoint's link, so a missing route cannot lead
// its packets off the host.
func dial(ctx context.Context, protocol string, ep endpoint.Endpoint, to netip.AddrPort) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		var bindErr error
		err := raw.Control(func(fd uintptr) { bindErr = unix.BindToDevice(int(fd), ep.HostLink) })
		return errors.Join(err, bindErr)
	}}
	return dialer.DialContext(ctx, protocol, to.String())
}

// dialUDP returns a socket for the probe's echo at this address of the child.
func (b *boot) dialUDP(ctx context.Context, address netip.Addr) (net.Conn, error) {
	return dial(ctx, "udp", b.endpoint, netip.AddrPortFrom(address, b.hello.UDPPort))
}

// families returns the address families that both the endpoint and the child's kernel have.
func (b *boot) families() []endpoint.Family {
	if b.endpoint.DualStack() && b.hello.HasIPv6 {
		return []endpoint.Family{endpoint.IPv4, endpoint.IPv6}
	}
	return []endpoint.Family{endpoint.IPv4}
}

// echo sends a datagram with so many random bytes, until it comes back unchanged.
func echo(ctx context.Context, conn net.Conn, size int) error {
	sent := make([]byte, size)
	_, _ = rand.Read(sent) // it never fails
	for ctx.Err() == nil {
		err := echoOnce(conn, sent, resendTime)
		if errors.Is(err, unix.EPERM) {
			return fmt.Errorf("%w\n  -> let the OUTPUT chain of the host's firewall accept packets to childPool", err)
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
	return fmt.Errorf("no intact reply from %s: %w", conn.RemoteAddr(), context.Cause(ctx))
}

// echoOnce sends a datagram, and waits for its copy. It skips late replies to earlier datagrams.
func echoOnce(conn net.Conn, sent []byte, wait time.Duration) error {
	if err := conn.SetDeadline(time.Now().Add(wait)); err != nil {
		return err
	}
	if _, err := conn.Write(sent); err != nil {
		return err
	}
	got := make([]byte, len(sent)+1)
	for {
		n, err := conn.Read(got)
		if err != nil || bytes.Equal(got[:n], sent) {
			return err
		}
	}
}

// interruptWith makes all reads and writes of conn fail when ctx ends, until stop is called.
func interruptWith(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		_ = conn.SetDeadline(time.Now()) // it fails only if conn is closed
	})
}

// causeOr returns the reason why ctx has ended, or else err.
func causeOr(ctx context.Context, err error) error { return cmp.Or(context.Cause(ctx), err) }
