package servernames

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// A server may cut its first messages into records and segments of any size.
func (l *lab) cutReplies(t *testing.T, f netlab.Family) {
	hello := sites.Hello("ok.test")
	for _, record := range []int{1, 4, 9, 100} {
		for _, segment := range []int{1, 5, 7, 12, 15} {
			t.Run(fmt.Sprintf("records of %d, segments of %d", record, segment), func(t *testing.T) {
				replied := func(before, message []byte) (client, server net.Conn) {
					client, server = sites.Connect(t, l.pod, sites.Address(f, ""), l.raw)
					sites.Carry(t, client, server, hello)
					for part := range slices.Chunk(slices.Concat(before, sites.InRecords(message, record)), segment) {
						sites.Carry(t, server, client, part)
					}
					return client, server
				}
				for _, before := range [][]byte{nil, sites.Warning} {
					client, server := replied(before, sites.ServerHello)
					goesOn(t, client, server)
				}
				client, _ := replied(nil, sites.RetryRequest)
				isReset(t, client, sites.Hello("other.test"))
			})
		}
	}
}

// If both sides have sent as many bytes, each segment of an honest client has the numbers of a SYN cookie.
func (l *lab) evenStreams(t *testing.T, f netlab.Family) {
	hello := sites.Hello("ok.test")
	for more := -4; more <= 4; more++ {
		client, server := sites.Connect(t, l.pod, sites.Address(f, ""), l.raw)
		sites.Carry(t, client, server, hello)
		sites.Carry(t, server, client, slices.Concat(sites.ServerHello, make([]byte, len(hello)-len(sites.ServerHello)+more)))
		for _, size := range []int{1, 30, 1400, 30000, 30} {
			sites.Carry(t, client, server, make([]byte, size))
			sites.Carry(t, server, client, make([]byte, size))
		}
		awaitACK(t, server)
		netlab.Must(t, client.Close())
		if _, err := server.Read([]byte{0}); !errors.Is(err, io.EOF) {
			t.Fatalf("with %d more bytes from the server, the connection ends with %v", more, err)
		}
	}
}

// awaitACK returns when the peer has acknowledged every byte.
func awaitACK(t *testing.T, conn net.Conn) {
	t.Helper()
	awaitEmpty(t, conn, unix.SIOCOUTQ)
}

// awaitEmpty returns when a socket has no bytes that are unacknowledged (SIOCOUTQ), or unsent (SIOCOUTQNSD).
func awaitEmpty(t *testing.T, conn net.Conn, queue uint) {
	t.Helper()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	netlab.Must(t, err)
	for open, end := 1, time.Now().Add(node.Patience); open > 0; time.Sleep(time.Millisecond) {
		netlab.Must(t, raw.Control(func(fd uintptr) { open, err = unix.IoctlGetInt(int(fd), queue) }))
		if err != nil || time.Now().After(end) {
			t.Fatalf("%d bytes still wait in the socket: %v", open, err)
		}
	}
}

// Either side may go on sending after the other one's FIN.
func (l *lab) halfClosed(t *testing.T, f netlab.Family) {
	for _, serverFirst := range []bool{true, false} {
		first, second := proven(t, l.pod, sites.Address(f, ""), "ok.test", l.raw)
		if serverFirst {
			first, second = second, first
		}
		closeHalf(t, first, second)
		for range 10 {
			sites.Carry(t, second, first, make([]byte, 20000))
		}
	}
}

// A neighbour abandons more handshakes than the maps hold, while a busy pod waits for a slow server.
func TestNeighbourEndsNoHandshake(t *testing.T) {
	c := sites.New(t)
	slow, other := sites.Listen(t, c.Internet, 443), sites.Listen(t, c.Internet, 444)
	pod, noisy := c.BootWorkload(t, "veth", "pod", nil), c.BootWorkload(t, "veth", "noisy", nil)
	for _, w := range []*node.Workload{pod, noisy} {
		c.Allow(t, w, "deny", sites.Rule("tls", "ok.test"))
		sites.Resolve(t, w, "ok.test")
	}
	var waiting [][2]net.Conn
	for _, f := range netlab.Families { // the second ones begin when the neighbour has taken all that it can
		for range 500 {
			client, server := sites.Connect(t, pod, sites.Address(f, ""), slow)
			waiting = append(waiting, [2]net.Conn{client, server})
		}
		var err error
		noisy.Do(t, func() {
			for port := 2000; port < 22000 && err == nil; port++ {
				err = abandon(port, netlab.At(sites.Address(f, ""), 444), other)
			}
		})
		netlab.Must(t, err)
	}
	hello := sites.Hello("ok.test")
	for _, ends := range waiting {
		for _, end := range ends { // on a busy machine, the neighbour takes longer than the deadline of Connect
			netlab.Must(t, end.SetDeadline(time.Now().Add(node.Patience)))
		}
		sites.Carry(t, ends[0], ends[1], hello)
	}
	client, _ := sites.Connect(t, noisy, sites.Address(netlab.IPv4, ""), other)
	isReset(t, client, sites.Hello("other.test"))
	proven(t, noisy, sites.Address(netlab.IPv4, ""), "ok.test", other)
}

// abandon opens a connection, and resets it.
func abandon(port int, to string, l net.Listener) error {
	client, err := (&net.Dialer{LocalAddr: &net.TCPAddr{Port: port}, Timeout: node.Patience}).Dial("tcp", to)
	if err != nil {
		return err
	}
	server, err := l.Accept()
	if err == nil {
		defer server.Close()
		err = client.(*net.TCPConn).SetLinger(0)
	}
	client.Close()
	return err
}
