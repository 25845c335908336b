package lifecycle

import (
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A guest from a snapshot solicits no router. Its VMM starts long after the ADD.
func TestRestoredGuestGetsItsRouter(t *testing.T) {
	n := node.NewDual(t)
	guests := []*node.Workload{n.AddWorkload(t, "tap", "tap", nil), n.AddWorkload(t, "clone", "clone", nil)}
	time.Sleep(18 * time.Second) // the advertisements of the ADD end after 15 s, and must not help
	for _, w := range guests {
		w.Namespace = netlab.New(t)
		w.Run(t, "sh", "-ec", "sysctl -w net.ipv6.conf.default.router_solicitations=0; ip tuntap add ens1 mode tap; ip link set ens1 up")
		w.RunVMM(t)
		netlab.Eventually(t, node.Patience, func() error {
			if !strings.Contains(w.Run(t, "ip", "-6", "route", "show", "default"), "proto ra") {
				return errors.New(w.Endpoint.ContainerID + " has no advertised route")
			}
			return nil
		})
	}
}

func testConnectionsOfAParentEnd(t *testing.T, n *node.Node) {
	w := n.BootWorkload(t, "clone", "clone", node.Keys{"hostAccess": "allow"})
	for _, policy := range []string{
		"egressDefault: deny", "egressDefault: reject", "egressDefault: audit", "egress: [{protocol: tcp}]",
		"egress: [{to: [{domain: example.org}], protocol: tls}]",
	} {
		n.Confine(t, "clone", policy)
		for _, peer := range []string{netlab.IPv4.Internet, netlab.IPv6.Internet, netlab.IPv4.Host, netlab.IPv6.Host, w.Endpoint.Guest.Gateway.String()} {
			if err := netlab.SendAndWait(restoredConnection(t, w, peer)); !errors.Is(err, unix.ECONNRESET) && !errors.Is(err, unix.EPIPE) {
				t.Fatalf("%s, to %s: %v, want a reset", policy, peer, err)
			}
		}
	}
}

// restoredConnection returns an established socket that has never sent a packet.
func restoredConnection(t *testing.T, w *node.Workload, peer string) (conn net.Conn) {
	repair := func(c syscall.RawConn, mode int) (err error) {
		if failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, mode) }); failed != nil {
			return failed
		}
		return os.NewSyscallError("TCP_REPAIR", err)
	}
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error { return repair(c, unix.TCP_REPAIR_ON) }}
	var err error
	w.Do(t, func() { conn, err = dialer.Dial("tcp", netlab.At(peer, 443)) })
	netlab.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	raw, err := conn.(*net.TCPConn).SyscallConn()
	netlab.Must(t, err)
	netlab.Must(t, repair(raw, unix.TCP_REPAIR_OFF))
	return conn
}
