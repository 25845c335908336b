// Package tunneltest has two sample nodes, and connects them for tests.
package tunneltest

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/tests/lab/netlab"
)

// Here is the node under test, and There is another one.
var (
	Here  = NodeWith("192.0.2.1", "10.244.1.0/24", "2001:db8:2::1", "fd00:244:1::/64")
	There = NodeWith("192.0.2.2", "10.244.2.0/24", "2001:db8:2::2", "fd00:244:2::/64")
)

// NodeWith returns a node with these addresses and pod ranges.
func NodeWith(texts ...string) (n tunnel.Node) {
	for _, text := range texts {
		family := &n.Addresses
		if strings.Contains(text, ":") {
			family = &n.IPv6
		}
		if strings.Contains(text, "/") {
			family.Range = netip.MustParsePrefix(text)
		} else {
			family.Addr = netip.MustParseAddr(text)
		}
	}
	return n
}

// MovedTo returns the node with other addresses.
func MovedTo(m tunnel.Node, addresses ...string) tunnel.Node {
	to := NodeWith(addresses...)
	m.Addr, m.IPv6.Addr = to.Addr, to.IPv6.Addr
	return m
}

// A pod's addresses on each node.
const (
	PodHere, PodThere   = "10.244.1.5", "10.244.2.5"
	PodHere6, PodThere6 = "fd00:244:1::5", "fd00:244:2::5"
)

// OtherNode makes a second host on the same network. Each host has a pod's addresses.
func OtherNode(t *testing.T) *netlab.Namespace {
	t.Helper()
	other := netlab.New(t)
	netlab.Veth(t, netlab.End{Link: "eth0", Addr: "192.0.2.1/24"},
		netlab.End{NS: other, Link: "eth0", Addr: "192.0.2.2/24"})
	const add = "ip address add $0/64 dev eth0 nodad; ip address add $1 dev lo; ip address add $2 dev lo nodad"
	netlab.Run(t, "sh", "-ec", add, Here.IPv6.Addr.String(), PodHere, PodHere6)
	other.Run(t, "sh", "-ec", add, There.IPv6.Addr.String(), PodThere, PodThere6)
	return other
}

// Connect connects the current namespace to the peers, on the usual port.
func Connect(self tunnel.Node, peers []tunnel.Node) error {
	under, err := tunnel.FindUnderlay(self.Addr)
	if err != nil {
		return err
	}
	t := tunnel.Topology{Self: self, Others: peers, Port: tunnel.DefaultPort, Underlay: under}
	return tunnel.Apply(tunnel.PlanFor(t))
}

// Listen opens a UDP socket in the current namespace.
func Listen(t *testing.T, addr string) *net.UDPConn {
	t.Helper()
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(addr), 7000)))
	if err != nil {
		t.Error(err)
		return nil
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Frame returns the payload of a VXLAN packet (RFC 7348) with a datagram inside.
func Frame(node tunnel.Node, source string, to *net.UDPAddr) []byte {
	mac := node.MAC()
	frame := append([]byte{8, 0, 0, 0, 0, 0, tunnel.VNI, 0}, mac[:]...)
	frame = append(frame, 2, 0, 0, 0, 0, 1)
	from := net.ParseIP(source)
	udp := []byte{1, 1, byte(to.Port >> 8), byte(to.Port), 0, 10, 0, 0, 'x', 'y'}
	if from.To4() == nil {
		binary.BigEndian.PutUint16(udp[6:], checksum(slices.Concat(from, to.IP, []byte{0, 10, 0, 17}, udp)))
		return slices.Concat(frame, []byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, 10, 17, 64}, from, to.IP, udp)
	}
	ip := slices.Concat([]byte{0x45, 0, 0, 30, 0, 0, 0, 0, 64, 17, 0, 0}, from.To4(), to.IP.To4())
	binary.BigEndian.PutUint16(ip[10:], checksum(ip))
	return slices.Concat(frame, []byte{8, 0}, ip, udp)
}

func checksum(b []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(b, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	sum = sum&0xffff + sum>>16
	return ^uint16(sum + sum>>16)
}
