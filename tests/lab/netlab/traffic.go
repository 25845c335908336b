package netlab

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/process"
)

// passes is long enough for a packet on any machine.
const passes = time.Minute

// MustPing fails the test unless an echo request from ns is answered.
func MustPing(t testing.TB, ns *Namespace, addr string, more ...string) {
	t.Helper()
	args := append(append([]string{"-c1", "-W2"}, more...), addr)
	var err error
	if !process.Until(passes, func() bool { _, err = ns.Try("ping", args...); return err == nil }) {
		t.Errorf("ping %s: %v", addr, err)
	}
}

const greeting = "hello\n"

// ServeTCP accepts connections on an address of a namespace (nil: the host),
// answers each with one line, and returns the address.
func ServeTCP(t testing.TB, ns *Namespace, addr string) string {
	t.Helper()
	network := "tcp4"
	if strings.HasPrefix(addr, "[") {
		network = "tcp6"
	}
	var l net.Listener
	var err error
	ns.Do(t, func() {
		// The child may get its address a moment after the link is up.
		l, err = net.Listen(network, addr)
	})
	if err != nil {
		t.Fatalf("listen on %s: %v", addr, err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { l.Close(); <-done })
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_ = c.SetDeadline(time.Now().Add(30 * time.Second))
			_, _ = io.WriteString(c, greeting)
			c.Close()
		}
	}()
	return addr
}

// MustConnect fails the test unless a TCP connection from ns (nil: the host) reaches
// ServeTCP.
func MustConnect(t testing.TB, ns *Namespace, addr string) {
	t.Helper()
	if err := connect(ns, addr); err != nil {
		t.Errorf("connect to %s: %v", addr, err)
	}
}

func dial(ns *Namespace, addr string) (c net.Conn, err error) {
	// The lookup of a name would leave the namespace.
	if _, err := netip.ParseAddrPort(addr); err != nil {
		return nil, err
	}
	err = ns.within(func() (err error) {
		c, err = net.DialTimeout("tcp", addr, passes)
		return err
	})
	return c, err
}

func connect(ns *Namespace, addr string) error {
	c, err := dial(ns, addr)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetReadDeadline(time.Now().Add(passes))
	_, err = io.ReadFull(c, make([]byte, len(greeting)))
	return err
}
