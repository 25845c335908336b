// Package vsock gives a QEMU guest a vsock device on a machine without vhost_vsock. It is
// the other end of QEMU's vhost-user-vsock-pci.
//
// A program on this machine reaches the guest through a Unix socket, like with Firecracker:
// it writes "CONNECT port" and reads "OK". A connection from the guest goes to the socket
// of another guest.
//
// The package trusts the guests, because they run the test's kernel.
package vsock

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"sync"
)

// Config describes a guest's device.
type Config struct {
	QEMU   string // Unix socket for QEMU
	Socket string // Unix socket for programs that connect to the guest
	Peer   string // Socket of the guest that gets this guest's connections; may be empty
	CID    uint64
	// OnlyWhileRunning lets Socket come and go with QEMU, as the socket of a VMM does.
	OnlyWhileRunning bool
}

// Guest is a running device. If its QEMU ends, another may start.
type Guest struct {
	Config
	serving sync.Mutex // held for the life of a QEMU

	mu     sync.Mutex
	device *device // of the running QEMU
}

// Listen makes both sockets and serves them until the program ends.
func Listen(c Config) (*Guest, error) {
	g := &Guest{Config: c}
	if !c.OnlyWhileRunning {
		if _, err := listen(c.Socket, g.serveProgram); err != nil {
			return nil, err
		}
	}
	_, err := listen(c.QEMU, g.serveQEMU)
	return g, err
}

// listen serves a socket until it is closed.
func listen(path string, serve func(*net.UnixConn) error) (*net.UnixListener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			conn, err := l.AcceptUnix()
			if err != nil {
				return
			}
			go func() {
				if err := serve(conn); err != nil {
					slog.Debug("vsock connection ended", "socket", path, "err", err)
					conn.Close()
				}
			}()
		}
	}()
	return l, nil
}

// Connections returns the number of the guest's open connections.
func (g *Guest) Connections() int {
	d := g.running()
	if d == nil {
		return 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.links)
}

func (g *Guest) running() *device {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.device
}

func (g *Guest) serveQEMU(conn *net.UnixConn) error {
	g.serving.Lock()
	defer g.serving.Unlock()
	if g.OnlyWhileRunning {
		l, err := listen(g.Socket, g.serveProgram)
		if err != nil {
			return err
		}
		defer l.Close()
	}
	for wasReset := false; ; wasReset = true {
		d := &device{guest: g, links: map[address]*link{}, wasReset: wasReset}
		g.mu.Lock()
		g.device = d
		g.mu.Unlock()
		err := d.serve(conn)
		d.stop()
		if !errors.Is(err, errReset) {
			return err
		}
	}
}

// serveProgram connects a program with the port that it requests.
func (g *Guest) serveProgram(conn *net.UnixConn) error {
	line, err := readLine(conn)
	if err != nil {
		return err
	}
	var port uint32
	if _, err := fmt.Sscanf(line, "CONNECT %d", &port); err != nil {
		return fmt.Errorf("%q: %w", line, err)
	}
	d := g.running()
	if d == nil {
		return errors.New("the guest does not run")
	}
	if d.isReset() { // a real VMM passes the request to a guest that never answers
		_, err := io.Copy(io.Discard, conn)
		return errors.Join(errors.New("the guest has reset its device"), err)
	}
	return d.connect(conn, port)
}

// dial connects to a port of the other guest.
func (g *Guest) dial(port uint32) (*net.UnixConn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: g.Peer, Net: "unix"})
	if err != nil {
		return nil, err
	}
	if _, err = fmt.Fprintf(conn, "CONNECT %d\n", port); err == nil {
		_, err = readLine(conn) // "OK", or the end
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// readLine reads byte by byte, because the next bytes are for the program.
func readLine(conn net.Conn) (string, error) {
	var line []byte
	for b := make([]byte, 1); ; line = append(line, b[0]) {
		if _, err := conn.Read(b); err != nil {
			return "", err
		}
		if b[0] == '\n' {
			return string(line), nil
		}
	}
}
