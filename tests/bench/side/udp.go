package side

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// batch returns the datagrams for one system call.
func batch(bytes int, to net.Addr) []ipv4.Message {
	messages := make([]ipv4.Message, 64)
	for i := range messages {
		messages[i] = ipv4.Message{Buffers: [][]byte{make([]byte, bytes)}, Addr: to}
	}
	return messages
}

// receive counts datagrams until none has arrived for 300 ms.
func receive(o options) (r Result, err error) {
	pc, err := net.ListenPacket(o.network("udp"), fmt.Sprintf(":%d", o.port))
	if err != nil {
		return r, err
	}
	defer pc.Close()
	if err := enlarge(pc.(*net.UDPConn)); err != nil {
		return r, err
	}
	conn, messages := ipv4.NewPacketConn(pc), batch(2048, nil)
	ready()
	before, wait := cpuSeconds(), Patience
	var first, last time.Time
	for {
		if err := conn.SetReadDeadline(time.Now().Add(wait)); err != nil {
			return r, err
		}
		n, err := conn.ReadBatch(messages, 0)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		if err != nil {
			return r, err
		}
		last = time.Now()
		if r.Count == 0 {
			first, wait = last, 300*time.Millisecond
		}
		r.Count += uint64(n)
	}
	if past := last.Sub(first); past > 0 {
		r.PerSecond = float64(r.Count) / past.Seconds()
	}
	r.CPUSeconds = cpuSeconds() - before
	return r, nil
}

// enlarge gives a socket a buffer for some 10,000 datagrams, beyond the host's limit.
func enlarge(c *net.UDPConn) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	err = raw.Control(func(fd uintptr) { inner = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 4<<20) })
	return errors.Join(err, inner)
}

// send sends datagrams of 64 bytes as fast as it can.
func send(o options) (r Result, err error) {
	c, err := net.Dial(o.network("udp"), o.address())
	if err != nil {
		return r, err
	}
	defer c.Close()
	conn, messages := ipv4.NewPacketConn(c.(*net.UDPConn)), batch(64, nil)
	before := cpuSeconds()
	for end := time.Now().Add(o.window); time.Now().Before(end); {
		if _, err := conn.WriteBatch(messages, 0); err != nil && !errors.Is(err, unix.ENOBUFS) && !errors.Is(err, unix.ECONNREFUSED) {
			return r, err
		}
	}
	r.CPUSeconds = cpuSeconds() - before
	return r, nil
}

// flows sends datagrams that each begin a flow, with a new source port. It uses a raw
// socket, because binding a socket for each port would cost too much.
func flows(o options) (r Result, err error) {
	c, err := net.ListenPacket("ip4:udp", "0.0.0.0")
	if err != nil {
		return r, err
	}
	defer c.Close()
	const bytes, firstPort = 8 + 64, 10_000 // header and payload
	conn, messages := ipv4.NewPacketConn(c), batch(bytes, &net.IPAddr{IP: net.ParseIP(o.to)})
	before := cpuSeconds()
	for sent := 0; sent < o.flows; {
		rest := messages[:min(len(messages), o.flows-sent)]
		for _, m := range rest {
			header := m.Buffers[0] // a checksum of zero means none, RFC 768
			binary.BigEndian.PutUint16(header, uint16(firstPort+sent))
			binary.BigEndian.PutUint16(header[2:], uint16(o.port))
			binary.BigEndian.PutUint16(header[4:], bytes)
			sent++
		}
		for len(rest) > 0 {
			n, err := conn.WriteBatch(rest, 0)
			if err != nil {
				return r, err
			}
			rest = rest[n:]
		}
	}
	r.CPUSeconds = cpuSeconds() - before
	return r, nil
}
