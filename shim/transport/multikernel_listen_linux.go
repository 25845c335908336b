package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"

	"mknet/internal/wakeup"
)

// DefaultBootWait is a safe value for Options.BootWait: a shim with the default keepalive
// sends its last byte at most 6.25 s after its child fell silent.
const DefaultBootWait = 7 * time.Second

// listenMultikernel listens so that late bytes cannot crash this kernel. The kernel gives
// bytes of a connection that it does not know to the listener, and panics if that socket
// has no transport, which is normal for a listener.
func listenMultikernel(ctx context.Context, a Address, bootWait time.Duration) (net.Listener, error) {
	frees, err := freesPorts(a)
	if err != nil {
		return nil, err
	}
	open := socketWithTransport
	if !frees {
		// Here a listener with a transport would keep its port from the next agent. But
		// this kernel forgets no connection, so late bytes come only from its last boot.
		open = vsockSocket
		if err := waitForUptime(ctx, bootWait); err != nil {
			return nil, err
		}
	}
	c, err := open(a)
	if err != nil {
		return nil, err
	}
	l, err := listenOn(c, a)
	if err != nil {
		return nil, err
	}
	return multikernelListener{l}, nil
}

// socketWithTransport returns an unbound socket that has a transport. With SO_ZEROCOPY,
// connect fails after the kernel has assigned the transport, and before it binds or sends
// (vsock_connect, af_vsock.c). The error is ENODEV if the module is not loaded.
func socketWithTransport(a Address) (*socket.Conn, error) {
	c, err := vsockSocket(a)
	if err != nil {
		return nil, err
	}
	if c.SetsockoptInt(unix.SOL_SOCKET, unix.SO_ZEROCOPY, 1) == nil {
		if _, err := c.Connect(context.Background(), &unix.SockaddrVM{CID: anyCID}); errors.Is(err, unix.ENODEV) {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// freesPorts reports whether close frees the port of a socket that has a transport. It
// binds a spare port twice.
func freesPorts(a Address) (bool, error) {
	var port unix.Sockaddr = &unix.SockaddrVM{CID: anyCID, Port: unix.VMADDR_PORT_ANY}
	for range 2 {
		c, err := socketWithTransport(a)
		if err != nil {
			return false, err
		}
		if c.Bind(port) != nil {
			return false, c.Close()
		}
		port, err = c.Getsockname()
		if err := errors.Join(err, c.Close()); err != nil {
			return false, err
		}
	}
	return true, nil
}

// waitForUptime returns when this kernel has run for at least the given time.
func waitForUptime(ctx context.Context, least time.Duration) error {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return fmt.Errorf("read the uptime: %w", err)
	}
	if !wakeup.Sleep(ctx, least-time.Duration(info.Uptime-1)*time.Second) { // the kernel rounds up
		return ctx.Err()
	}
	return nil
}

// multikernelListener survives a late reset of a closed connection. The kernel applies that
// reset to the listener, which then stops listening.
type multikernelListener struct{ *vsockListener }

// Accept is part of net.Listener.
func (l multikernelListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.accept()
		if err == nil {
			return multikernelConn{conn}, nil
		}
		if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ECONNRESET) {
			return nil, err
		}
		_, err = l.c.GetsockoptInt(unix.SOL_SOCKET, unix.SO_ERROR) // reading the error clears it
		if err := errors.Join(err, l.c.Listen(unix.SOMAXCONN)); err != nil {
			return nil, fmt.Errorf("listen again after a reset: %w", err)
		}
	}
}
