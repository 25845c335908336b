package servernames

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// The link follows the server's numbers, and drops ACKs that do not fit them.
func TestHardDownloads(t *testing.T) {
	suite.Slow(t)
	sites.UseDNS(t)
	c := sites.New(t)
	raw := sites.Listen(t, c.Internet, rawPort)
	pod := c.BootWorkload(t, "veth", "pod", nil)
	c.Allow(t, pod, "deny", sites.Rule("tls", "ok.test"))
	sites.Resolve(t, pod, "ok.test")
	connect := func(t *testing.T) (client, server net.Conn) {
		client, server = proven(t, pod, sites.Address(netlab.IPv4, ""), "ok.test", raw)
		for _, conn := range []net.Conn{client, server} {
			netlab.Must(t, conn.SetDeadline(time.Now().Add(2*time.Minute)))
		}
		return client, server
	}
	t.Run("the numbers wrap", func(t *testing.T) {
		client, server := connect(t)
		transfer(t, server, client, 4200, 0)
		goesOn(t, client, server)
	})
	t.Run("zero windows", func(t *testing.T) {
		client, server := connect(t)
		transfer(t, server, client, 20, time.Second)
		netlab.Must(t, server.(*net.TCPConn).CloseWrite())
		transfer(t, client, server, 20, time.Second)
	})
	t.Run("keepalives", func(t *testing.T) {
		probing := net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 1}
		client, probed := connect(t)
		quiet, server := connect(t)
		netlab.Must(t, client.(*net.TCPConn).SetKeepAliveConfig(probing))
		netlab.Must(t, server.(*net.TCPConn).SetKeepAliveConfig(probing))
		time.Sleep(3 * time.Second) // a probe without an answer ends its connection
		goesOn(t, client, probed)
		goesOn(t, quiet, server)
	})
	t.Run("the host makes fragments", func(t *testing.T) {
		client, server := connect(t)
		socket, err := server.(*net.TCPConn).SyscallConn()
		netlab.Must(t, err)
		netlab.Must(t, socket.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DONT)
		}))
		netlab.Must(t, err)
		netlab.Shell(t, "ip route add $(ip route show $0) mtu 700 table 77; ip rule add priority 1 table 77", client.LocalAddr().(*net.TCPAddr).IP.String())
		defer netlab.Shell(t, "ip rule del priority 1 table 77")
		transfer(t, server, client, 1, 0)
		awaitACK(t, server)
	})
}

// transfer begins to read after the pause.
func transfer(t *testing.T, from, to net.Conn, mebibytes int, pause time.Duration) {
	t.Helper()
	sent := make(chan error, 1)
	go func() {
		var err error
		for i, part := 0, make([]byte, 1<<20); i < mebibytes && err == nil; i++ {
			_, err = from.Write(part)
		}
		sent <- err
	}()
	time.Sleep(pause)
	part := make([]byte, 1<<20)
	for i := range mebibytes {
		if _, err := io.ReadFull(to, part); err != nil {
			t.Fatalf("after %d MiB: %v", i, err)
		}
	}
	netlab.Must(t, <-sent)
}
