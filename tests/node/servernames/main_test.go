// Package servernames tests rules with the protocol tls, with honest clients and wrong names.
// tests/slow/attack has the guests with raw packets.
package servernames

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

// page fetches the page of a site.
func page(conn net.Conn, config *tls.Config) (string, error) {
	config.InsecureSkipVerify = true
	c := tls.Client(conn, config)
	defer c.Close()
	if _, err := io.WriteString(c, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	text, err := io.ReadAll(c)
	_, body, _ := strings.Cut(string(text), "\r\n\r\n")
	return body, err
}

// works returns the address that the site has seen.
func works(t *testing.T, w *node.Workload, address, name string) string {
	t.Helper()
	text, err := page(sites.Dial(t, w, address, 443), &tls.Config{ServerName: name})
	source, ok := strings.CutPrefix(text, "site "+name+" for ")
	if !ok {
		t.Fatalf("%s at %s: %q, %v", name, address, text, err)
	}
	return source
}

// isReset sends bytes, and expects a reset.
func isReset(t *testing.T, conn net.Conn, b []byte) {
	t.Helper()
	_, err := conn.Write(b)
	if err == nil {
		_, err = conn.Read([]byte{0})
	}
	if !errors.Is(err, unix.ECONNRESET) && !errors.Is(err, unix.EPIPE) {
		t.Fatalf("got %v, want a reset", err)
	}
}

// wantRecord compares the last record of the protocol tls about one connection.
func wantRecord(t *testing.T, c *sites.CDN, w *node.Workload, conn net.Conn, want string) {
	t.Helper()
	var got string
	own, peer := conn.LocalAddr().(*net.TCPAddr), conn.RemoteAddr().(*net.TCPAddr)
	for _, f := range c.FlowsOf(t, w.Endpoint.ContainerID) {
		if f.Protocol == "tls" && int(f.SourcePort) == own.Port && int(f.Port) == peer.Port && peer.IP.Equal(f.Peer.AsSlice()) {
			got = strings.Join(strings.Fields(fmt.Sprintln(f.Verdict, f.Name, f.Note)), " ")
		}
	}
	if got != want {
		t.Errorf("the record is %q, want %q", got, want)
	}
}

// proven returns both ends of a connection whose check has ended.
func proven(t *testing.T, w *node.Workload, address, name string, l net.Listener) (client, server net.Conn) {
	t.Helper()
	client, server = sites.Connect(t, w, address, l)
	sites.Carry(t, client, server, sites.Hello(name))
	sites.Carry(t, server, client, sites.ServerHello)
	goesOn(t, client, server)
	return client, server
}

func goesOn(t *testing.T, client, server net.Conn) {
	t.Helper()
	sites.Carry(t, server, client, make([]byte, 20000))
	sites.Carry(t, client, server, []byte("any bytes"))
}
