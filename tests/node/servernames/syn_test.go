package servernames

import (
	"crypto/tls"
	"encoding/binary"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// A copy of the SYN-ACK may take a slower way than the ServerHello.
func (l *lab) lateAnswer(t *testing.T, f netlab.Family) {
	wire := l.serversLink(t)
	client, server := proven(t, l.pod, sites.Address(f, ""), "ok.test", l.raw)
	const virtioHeader, ethernet, synAndAck = 10, 14, 0x12
	tcpAt := virtioHeader + ethernet + map[netlab.Family]int{netlab.IPv4: 20, netlab.IPv6: 40}[f]
	for frame := make([]byte, 256); ; {
		n, err := wire.Read(frame)
		netlab.Must(t, err)
		tcp := frame[tcpAt:]
		if n >= tcpAt+20 && tcp[13] == synAndAck && int(binary.BigEndian.Uint16(tcp[2:])) == server.RemoteAddr().(*net.TCPAddr).Port {
			_, err = wire.Write(frame[:n])
			netlab.Must(t, err)
			break
		}
	}
	goesOn(t, client, server)
}

// serversLink reads and writes the frames of the server's link, with the state of their checksums.
func (l *lab) serversLink(t *testing.T) *os.File {
	const allProtocols = unix.ETH_P_ALL << 8 // big-endian
	var fd int
	var link *net.Interface
	var err error
	l.Internet.Do(t, func() {
		if link, err = net.InterfaceByName("inet0"); err == nil {
			fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		}
	})
	netlab.Must(t, err)
	wire := os.NewFile(uintptr(fd), link.Name)
	t.Cleanup(func() { wire.Close() })
	netlab.Must(t, unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1))
	netlab.Must(t, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: allProtocols, Ifindex: link.Index}))
	netlab.Must(t, wire.SetDeadline(time.Now().Add(3*node.Patience)))
	return wire
}

// The link drops a SYN with data, and the client repeats it without.
func (l *lab) fastOpen(t *testing.T, f netlab.Family) {
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			for _, option := range []int{unix.TCP_FASTOPEN_CONNECT, unix.TCP_FASTOPEN_NO_COOKIE} {
				if err := unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, 1); err != nil {
					t.Error(err)
				}
			}
		})
	}}
	var conn net.Conn
	var err error
	l.pod.Do(t, func() { conn, err = dialer.Dial("tcp", netlab.At(sites.Address(f, ""), 443)) })
	netlab.Must(t, err)
	netlab.Must(t, conn.SetDeadline(time.Now().Add(3*node.Patience)))
	if text, err := page(conn, &tls.Config{ServerName: "ok.test"}); !strings.HasPrefix(text, "site ok.test") {
		t.Errorf("%q, %v", text, err)
	}
}
