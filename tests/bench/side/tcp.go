package side

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/process"
)

// roles are the roles of one end of a TCP connection. Sink and source belong together, and
// ask and echo.
var roles = map[string]func(conn net.Conn, window time.Duration) (Result, error){
	"sink": sink, "source": source, "ask": ask, "echo": echo,
}

// tcp plays a role on one connection. With -listen it is the server.
func tcp(o options) (r Result, err error) {
	next := func() (net.Conn, error) { return dial(o.address()) }
	if o.listen {
		l, err := net.Listen(o.network("tcp"), fmt.Sprintf(":%d", o.port))
		if err != nil {
			return r, err
		}
		defer l.Close()
		ready()
		next = l.Accept
	}
	conn, err := next()
	if err != nil {
		return r, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(o.window + Patience)); err != nil {
		return r, err
	}
	r, err = roles[o.role](conn, o.window)
	r.CPUSeconds = cpuSeconds()
	return r, err
}

// dial retries until the link works.
func dial(address string) (conn net.Conn, err error) {
	process.Until(Patience, func() bool {
		conn, err = net.DialTimeout("tcp", address, time.Second)
		return err == nil
	})
	return conn, err
}

// sink reads until the end. It measures the rate from the first byte on, so that full
// buffers of a slow link do not count. A flow that stalls has a low rate and is no error,
// because pasta sometimes loses the end of one.
func sink(conn net.Conn, window time.Duration) (r Result, err error) {
	b := make([]byte, 256<<10)
	var start time.Time
	var past time.Duration
	for {
		n, err := conn.Read(b)
		if errors.Is(err, io.EOF) {
			return r, nil
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && r.Bits > 0 {
			if past < window {
				r.BitsPerSecond = r.Bits / window.Seconds()
			}
			return r, nil
		}
		if err != nil {
			return r, err
		}
		if start.IsZero() {
			start = time.Now()
			_ = conn.SetReadDeadline(start.Add(window + 3*time.Second)) // else the next read fails
		}
		r.Bits += 8 * float64(n)
		if past < window {
			past = time.Since(start)
			r.BitsPerSecond = r.Bits / past.Seconds()
		}
	}
}

func source(conn net.Conn, window time.Duration) (r Result, err error) {
	b := make([]byte, 128<<10)
	if _, err = conn.Write(b[:1]); err == nil { // a busy machine may need longer than the window for this
		err = conn.SetWriteDeadline(time.Now().Add(window))
	}
	for err == nil {
		_, err = conn.Write(b)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return r, nil
	}
	return r, err
}

// blocking returns a TCP connection's descriptor in blocking mode, because Go's poller would
// cost more than the packets.
func blocking(conn net.Conn) (*os.File, error) {
	// With one processor the Go scheduler would take it away at every waiting read. With a
	// second, idle one it waits 10 ms (runtime.retake).
	runtime.GOMAXPROCS(max(2, runtime.GOMAXPROCS(0)))
	f, err := conn.(*net.TCPConn).File()
	if err != nil {
		return nil, err
	}
	t := unix.NsecToTimeval(int64(Patience))
	return f, unix.SetsockoptTimeval(int(f.Fd()), unix.SOL_SOCKET, unix.SO_RCVTIMEO, &t)
}

// echo returns every byte until the end.
func echo(conn net.Conn, _ time.Duration) (r Result, err error) {
	f, err := blocking(conn)
	if err != nil {
		return r, err
	}
	defer f.Close()
	for b, fd := make([]byte, 1), int(f.Fd()); ; {
		if n, err := unix.Read(fd, b); n == 1 {
			_, err = unix.Write(fd, b)
			if err != nil {
				return r, err
			}
		} else if !errors.Is(err, unix.EINTR) {
			return r, err
		}
	}
}

// ask sends requests of one byte, and waits for each answer.
func ask(conn net.Conn, window time.Duration) (r Result, err error) {
	f, err := blocking(conn)
	if err != nil {
		return r, err
	}
	defer f.Close()
	b, fd := []byte{0}, int(f.Fd())
	for end := time.Now().Add(window); time.Now().Before(end); r.Count++ {
		if _, err := unix.Write(fd, b); err != nil {
			return r, err
		}
		n, err := unix.Read(fd, b)
		for errors.Is(err, unix.EINTR) {
			n, err = unix.Read(fd, b)
		}
		if n != 1 {
			return r, fmt.Errorf("the server ended early: %w", err)
		}
	}
	return r, nil
}
