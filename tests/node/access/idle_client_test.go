package access

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestClosingAPortResetsIdleClients(t *testing.T) {
	n := node.NewDual(t)
	bootServer(t, n, "multikernel", "web")
	const ports = "web -p 0.0.0.0:8060:81 -p [::]:8060:81 -p 8061:81"
	policyCommand(t, n, "allow "+ports, "web changed")
	local, err := net.Dial("tcp", "127.0.0.1:8061")
	netlab.Must(t, err)
	clients := []net.Conn{local}
	for _, f := range netlab.Families {
		var remote net.Conn
		n.Internet.Do(t, func() { remote, err = net.Dial("tcp", netlab.At(f.Host, 8060)) })
		netlab.Must(t, err)
		clients = append(clients, remote)
	}
	policyCommand(t, n, "revoke "+ports, "web changed")
	for _, c := range clients {
		netlab.Must(t, c.SetDeadline(time.Now().Add(5*time.Second))) // before Go's first keepalive
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the client of %s got %v, want a reset", c.RemoteAddr(), err)
		}
		c.Close()
	}
}
