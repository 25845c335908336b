package loopback

import (
	"bytes"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

const testShare = 8 // flows of one kind in one proxy

// startProxy relays port 8000 to port 80 of the loopback. It admits 192.0.2.1, but not 192.0.2.2.
func startProxy(t *testing.T) {
	netlab.Shell(t, "ip link set lo up; ip address add 192.0.2.1 dev lo; ip address add 192.0.2.2 dev lo")
	usual := flowLimit
	flowLimit = func() int { return proxyShare * testShare }
	var p Proxy
	t.Cleanup(func() {
		p.Close()
		flowLimit = usual
		netlab.Shell(t, "ip address flush dev lo scope global")
		for kind, used := range allFlows.used {
			if used != 0 {
				t.Errorf("%d flows of %+v are left", used, kind)
			}
		}
	})
	to := Target{Link: "lo", Addresses: localhost, Port: 80}
	to.Admits = func(client netip.Addr) bool { return client.String() == "192.0.2.1" }
	netlab.Must(t, errors.Join(p.ListenTCP("tcp", ":8000", to), p.ListenUDP("udp", ":8000", to)))
}

func callProxy(t *testing.T, network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, netlab.At(address, 8000))
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { conn.Close() })
	return conn, conn.SetDeadline(time.Now().Add(time.Minute))
}

func TestProxyKeepsRoomForTheHost(t *testing.T) {
	startProxy(t)
	server, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: 80})
	netlab.Must(t, err)
	defer server.Close()
	netlab.Must(t, server.SetDeadline(time.Now().Add(time.Minute)))
	for _, address := range []string{"192.0.2.1", "::1"} {
		for range testShare {
			_, err := callProxy(t, "tcp", address)
			netlab.Must(t, err)
			conn, err := server.Accept()
			netlab.Must(t, err)
			t.Cleanup(func() { conn.Close() })
		}
		conn, err := callProxy(t, "tcp", address)
		if err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		if !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("one connection too many to %s: got %v, want a reset", address, err)
		}
	}
}

// Clients of DNS take a new port for each query, so they must work beyond the limit.
func TestProxyServesManyUDPClients(t *testing.T) {
	startProxy(t)
	server, err := net.ListenPacket("udp", ":80")
	netlab.Must(t, err)
	defer server.Close()
	netlab.Must(t, server.SetDeadline(time.Now().Add(time.Minute)))
	denied, err := callProxy(t, "udp", "192.0.2.2")
	netlab.Must(t, err)
	got := make([]byte, 1<<16)
	for i := range 20 * testShare {
		client, err := callProxy(t, "udp", []string{"::1", "127.0.0.2", "192.0.2.1"}[i%3])
		netlab.Must(t, err)
		sent := make([]byte, 400*i)
		rand.Read(sent)
		_, err = denied.Write([]byte("would arrive first"))
		netlab.Must(t, err)
		_, err = client.Write(sent)
		netlab.Must(t, err)
		n, proxy, err := server.ReadFrom(got)
		netlab.Must(t, err)
		_, err = server.WriteTo(got[:n], proxy)
		netlab.Must(t, err)
		n, _, err = client.(*net.UDPConn).ReadFrom(got)
		if err != nil || !bytes.Equal(got[:n], sent) {
			t.Fatalf("client %d: got %d bytes, %v; want its own %d", i, n, err, len(sent))
		}
	}
}
