package longlife

import (
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

const (
	openPort   = 80 // TCP, in the internet
	closedPort = 81 // UDP: no datagram may arrive there, anywhere
)

// peers are the real ends of allowed and forbidden traffic.
type peers struct {
	t        *testing.T
	internet *netlab.Namespace
	server   *net.TCPListener
	traps    map[*netlab.Namespace]*net.UDPConn // on closedPort, until the end, so that a late datagram counts too
}

func newPeers(t *testing.T, internet *netlab.Namespace) *peers {
	p := &peers{t: t, internet: internet, traps: map[*netlab.Namespace]*net.UDPConn{}}
	internet.AddRoute(t, netlab.Route{To: "10.91.0.0/29", Via: netlab.HostAddr, Link: "inet0"})
	internet.AddRoute(t, netlab.Route{To: "fd00:91::/64", Via: netlab.HostAddr6, Link: "inet0"})
	var err error
	internet.Do(t, func() { p.server, err = net.ListenTCP("tcp", &net.TCPAddr{Port: openPort}) })
	netlab.Must(t, err)
	t.Cleanup(func() { p.server.Close() })
	p.setTrap(nil)
	p.setTrap(internet)
	return p
}

func (p *peers) setTrap(ns *netlab.Namespace) {
	if p.traps[ns] != nil {
		return
	}
	var err error
	ns.Do(p.t, func() { p.traps[ns], err = net.ListenUDP("udp", &net.UDPAddr{Port: closedPort}) })
	netlab.Must(p.t, err)
	p.t.Cleanup(func() { p.traps[ns].Close() })
}

// carries returns nil if the member connects to the internet in both families, and arrives with the host's address.
func (p *peers) carries(m *member) error {
	for _, f := range netlab.Families {
		if err := p.connect(m, f); err != nil {
			return fmt.Errorf("%s in %s: %w", m.Endpoint.ContainerID, f, err)
		}
	}
	return nil
}

func (p *peers) connect(m *member, f netlab.Family) (err error) {
	var client net.Conn
	m.Do(p.t, func() { client, err = net.DialTimeout("tcp", netlab.At(f.Internet, openPort), time.Second) })
	if err != nil {
		return err
	}
	defer client.Close()
	mark := fmt.Sprint(m.Endpoint.Generation, client.LocalAddr().(*net.TCPAddr).Port, f)
	fmt.Fprintf(client, "%q\n", mark)
	deadline := time.Now().Add(5 * time.Second)
	netlab.Must(p.t, p.server.SetDeadline(deadline))
	for {
		accepted, err := p.server.AcceptTCP()
		if err != nil {
			return err
		}
		var got string
		netlab.Must(p.t, accepted.SetDeadline(deadline))
		_, _ = fmt.Fscanf(accepted, "%q", &got) // an earlier attempt may have given up
		accepted.Close()
		if got != mark {
			continue
		}
		if seen := accepted.RemoteAddr().(*net.TCPAddr).IP.String(); seen != f.Host {
			return fmt.Errorf("the server sees the source %s, so NAT is missing", seen)
		}
		return nil
	}
}

// tryGuards sends the datagrams that the member's guards must stop.
func (p *peers) tryGuards(m *member, children []*member) {
	p.setTrap(m.Namespace)
	name := m.Endpoint.ContainerID
	for _, f := range netlab.Families {
		p.send(m.Namespace, "", f.Host, name+" reaches the host")
		p.send(m.Namespace, f.Pick("203.0.113.9", "2001:db8:9::9"), f.Internet, name+" forges its source")
		p.send(p.internet, "", m.AddrIn(f), "the internet reaches "+name)
		if m.confined {
			p.send(m.Namespace, "", f.Internet, name+" leaves its policy")
		}
		for _, child := range children {
			if child != m {
				p.send(child.Namespace, "", m.AddrIn(f), child.Endpoint.ContainerID+" reaches "+name)
			}
		}
	}
}

func (p *peers) send(ns *netlab.Namespace, from, to, text string) {
	anySource := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
	}}
	var c net.PacketConn
	var err error
	ns.Do(p.t, func() { c, err = anySource.ListenPacket(p.t.Context(), "udp", netlab.At(from, 0)) })
	netlab.Must(p.t, err)
	defer c.Close()
	target := netip.MustParseAddrPort(netlab.At(to, closedPort))
	_, err = c.WriteTo([]byte(text+", to "+to), net.UDPAddrFromAddrPort(target))
	netlab.Must(p.t, err)
}

func (p *peers) wantEmptyTraps() {
	p.t.Helper()
	for _, trap := range p.traps {
		if text, err := netlab.Waiting(trap); err == nil {
			p.t.Fatalf("a guard does not hold: %s", text)
		}
	}
}
