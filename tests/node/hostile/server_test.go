package hostile

import (
	"errors"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// temper has the ways in which servers differ.
type temper struct {
	cookies bool
	retries bool // it asks for a second hello
	slow    bool // it reads nothing yet
	resets  bool // it hangs up with a RST instead of a FIN
	echoes  bool // it returns the bytes behind the hello, instead of hanging up
}

// server has the TCP of Linux and the hello parser of crypto/tls. It acts only in its turn, so that a
// story does not depend on the scheduler.
type server struct {
	temper
	listener    int
	cookieKnob  *os.File
	connections []*connection
	greeted     int // counts allowed hellos
	buffer      [1 << 16]byte
}

type connection struct {
	fd                       int
	unread                   []byte
	retried, answered, ended bool
}

// socket opens a socket until the test ends.
func socket(t *testing.T, ns *netlab.Namespace, domain, kind, proto int) (fd int) {
	var err error
	ns.Do(t, func() { fd, err = unix.Socket(domain, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, proto) })
	netlab.Must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	netlab.Must(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 8<<20))
	return fd
}

func newServer(t *testing.T, ns *netlab.Namespace) *server {
	const fastOpenForAll = "0x602" // it takes the data of any SYN
	ns.Run(t, "sysctl", "-w", "net.ipv4.tcp_fastopen="+fastOpenForAll)
	s := &server{listener: socket(t, ns, unix.AF_INET6, unix.SOCK_STREAM, 0)}
	var err error
	ns.Do(t, func() { s.cookieKnob, err = os.OpenFile("/proc/sys/net/ipv4/tcp_syncookies", os.O_WRONLY, 0) })
	netlab.Must(t, errors.Join(err,
		unix.SetsockoptInt(s.listener, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptInt(s.listener, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
		unix.SetsockoptLinger(s.listener, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}), // close sends a RST
		unix.Bind(s.listener, &unix.SockaddrInet6{Port: tlsPort}),
		unix.Listen(s.listener, 4096)))
	t.Cleanup(func() { s.restart(t, temper{}); s.cookieKnob.Close() })
	return s
}

// restart ends the connections of the last story.
func (s *server) restart(t *testing.T, next temper) {
	for _, c := range s.connections {
		c.end(true)
	}
	s.temper, s.connections = next, nil
	cookies := "1" // it sends none, but still takes older ones
	if next.cookies {
		cookies = "2" // always, as if its queue were full
	}
	_, err := s.cookieKnob.WriteAt([]byte(cookies), 0)
	netlab.Must(t, err)
}

func (s *server) hangUp() {
	for _, c := range s.connections {
		c.end(s.resets)
	}
}

// forget ends the connections without a packet, as TCP does if nobody acknowledges its data.
func (s *server) forget(t *testing.T) {
	for _, c := range s.connections {
		if c.fd >= 0 {
			netlab.Must(t, unix.SetsockoptInt(c.fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, 1))
			c.end(true)
		}
	}
}

func (c *connection) end(reset bool) {
	c.ended = true
	if reset {
		unix.Close(c.fd)
		c.fd = -1
	} else {
		_ = unix.Shutdown(c.fd, unix.SHUT_RDWR) // the guest may have reset it
	}
}

const forbiddenHello = "the server got a forbidden hello"

// turn reads and answers all that has arrived.
func (s *server) turn() (breaches []string) {
	for {
		fd, _, err := unix.Accept4(s.listener, unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK)
		if err != nil {
			break
		}
		s.connections = append(s.connections, &connection{fd: fd})
	}
	for _, c := range s.connections {
		for !c.ended && !s.slow {
			n, err := unix.Read(c.fd, s.buffer[:])
			if errors.Is(err, unix.EAGAIN) {
				break
			}
			if n <= 0 {
				c.end(s.resets)
				break
			}
			c.unread = append(c.unread, s.buffer[:n]...)
			if !s.answer(c) {
				breaches = append(breaches, forbiddenHello)
			}
		}
	}
	return breaches
}

// answer returns false for a forbidden hello. Behind a ServerHello no bytes are a hello any more.
func (s *server) answer(c *connection) (allowed bool) {
	const changeCipherSpec, handshake, applicationData = 20, 22, 23 // types of records
	for end := 0; !c.answered && len(c.unread) >= end+5; {
		kind, first := c.unread[end], end == 0
		if kind < changeCipherSpec || kind > applicationData {
			c.end(s.resets)
			break
		}
		if end += 5 + int(be.Uint16(c.unread[end+3:])); end > len(c.unread) {
			break
		}
		if first && c.retried && kind != handshake { // RFC 8446, section 4.2.10
			c.unread, end = c.unread[end:], 0
			continue
		}
		name, whole := sites.NameIn(c.unread[:end])
		if !whole {
			continue
		}
		if !strings.EqualFold(name, goodName) {
			return false
		}
		s.greeted++
		c.unread, end = c.unread[end:], 0
		if s.retries && !c.retried {
			c.retried = true
			c.write(sites.RetryRequest)
		} else {
			c.answered, c.unread = true, nil
			c.write(sites.ServerHello)
		}
	}
	if c.answered && len(c.unread) > 0 {
		if s.echoes {
			c.write(c.unread)
		} else {
			c.end(s.resets)
		}
		c.unread = nil
	}
	return true
}

func (c *connection) write(b []byte) { _ = unix.Send(c.fd, b, unix.MSG_NOSIGNAL) } // the guest may have reset it

// watch stands for the closed port of a namespace. Its raw sockets get whole datagrams, and also a
// segment whose handshake could never finish.
type watch struct {
	breach string
	fds    []unix.PollFd
}

func newWatch(t *testing.T, ns *netlab.Namespace, place string) watch {
	w := watch{breach: "a closed port of " + place + " got a packet"}
	// A filter sees the header of IPv4, but not that of IPv6.
	for domain, findTransport := range map[int]uint16{unix.AF_INET: unix.BPF_B | unix.BPF_MSH, unix.AF_INET6: unix.BPF_IMM} {
		filter := []unix.SockFilter{
			{Code: unix.BPF_LDX | findTransport},
			{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_IND, K: 2},
			{Code: unix.BPF_JMP | unix.BPF_JEQ, K: closedPort, Jf: 1},
			{Code: unix.BPF_RET, K: 1 << 16},
			{Code: unix.BPF_RET},
		}
		for _, proto := range []int{tcp, udp} {
			fd := socket(t, ns, domain, unix.SOCK_RAW, proto)
			netlab.Must(t, unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}))
			w.fds = append(w.fds, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
		}
	}
	w.reached() // before the filters
	return w
}

// reached reports whether a packet has come since the last call.
func (w watch) reached() (got bool) {
	if n, err := unix.Poll(w.fds, 0); n == 0 && err == nil {
		return false
	}
	for _, p := range w.fds {
		for {
			if _, err := unix.Read(int(p.Fd), make([]byte, 1)); err != nil {
				break
			}
			got = true
		}
	}
	return got
}
