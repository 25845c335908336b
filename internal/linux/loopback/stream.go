package loopback

import (
	"errors"
	"io"
	"net"
	"sync"
)

// Stream is a TCP connection, or stands for one in a child kernel.
type Stream interface {
	io.ReadWriter
	CloseWrite() error
	Close()
	Abort() // closes with a reset
}

// TCP makes a Stream of a connection.
type TCP struct{ *net.TCPConn }

// Close is part of Stream.
func (c TCP) Close() { _ = c.TCPConn.Close() } // it may be closed

// Abort is part of Stream.
func (c TCP) Abort() { reset(c.TCPConn) }

func reset(c *net.TCPConn) {
	_ = errors.Join(c.SetLinger(0), c.Close()) // it may be closed
}

// Join copies both directions until both have ended. Close the streams afterwards.
func Join(a, b Stream) {
	var back sync.WaitGroup
	back.Go(func() { pass(a, b) })
	pass(b, a)
	back.Wait()
}

// source remembers why a copy could not read.
type source struct {
	from io.Reader
	err  error
}

func (s *source) Read(b []byte) (n int, _ error) {
	n, s.err = s.from.Read(b)
	return n, s.err
}

// pass copies one direction, and its end: a FIN stays a FIN, and a reset a reset.
func pass(to, from Stream) {
	// Unlike splice(2), a plain copy tells which side has failed, and takes no pipes.
	read := &source{from: from}
	_, err := io.Copy(struct{ io.Writer }{to}, read)
	if errors.Is(err, net.ErrClosed) {
		return // the relay ends this connection, and a FIN must not precede its reset
	}
	if read.err != nil && !errors.Is(read.err, io.EOF) {
		to.Abort()
		return
	}
	_ = to.CloseWrite() // after a failed write, the other direction passes the last reply, and ends
}
