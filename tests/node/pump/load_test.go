package pump

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Amount of data, and number of kills. For a long run set MKNET_LOAD_MIB=1024 and
// MKNET_RESTARTS=10000.
func loadBytes(t *testing.T) int64 { return int64(fromEnv(t, "MKNET_LOAD_MIB", 64)) << 20 }
func restarts(t *testing.T) int    { return fromEnv(t, "MKNET_RESTARTS", 30) }

func fromEnv(t *testing.T, name string, fallback int) int {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return fallback
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q: must be a number above 0", name, s)
	}
	return n
}

// offloadModes are the two settings of the egress. With "on" it gets packets of 64 KiB with
// unfinished checksums. With "off" the kernel cuts and completes them before.
var offloadModes = []struct{ name, value string }{{"offloads on", "on"}, {"offloads off", "off"}}

// setOffloads changes both ends of the host's uplink.
func setOffloads(t *testing.T, n *node.Node, value string) {
	t.Helper()
	args := []string{"tx", value, "sg", value, "tso", value, "gso", value, "gro", value, "tx-udp-segmentation", value}
	netlab.Run(t, "ethtool", append([]string{"-K", netlab.UplinkName}, args...)...)
	n.Internet.Run(t, "ethtool", append([]string{"-K", "inet0"}, args...)...)
}

// Transfers arrive unchanged in large and in small packets, and no receiver counts a bad checksum.
func TestTransfersKeepTheirHash(t *testing.T) {
	n := node.NewDual(t)
	pod := netlab.New(t)
	l := link{internet: n.Internet, pod: pod, child: n.Boot(t, n.Add(t, "c1", pod, "eth0"), "g1")}
	for _, mode := range offloadModes {
		t.Run(mode.name, func(t *testing.T) {
			setOffloads(t, n, mode.value)
			t.Run("large packets", func(t *testing.T) { netlab.EachFamily(t, l.largePackets) })
			t.Run("small packets", func(t *testing.T) { netlab.EachFamily(t, l.smallPackets) })
			noBadChecksums(t, n.Internet, l.child.Namespace)
			l.shimCountsAsItsTun(t)
		})
	}
}

// link is a child's path to the internet. The host's TUN is eth0 in pod.
type link struct {
	internet, pod *netlab.Namespace
	child         *node.Child
}

func (l link) largePackets(t *testing.T, f netlab.Family) {
	l.limitSegments(t, "65535") // the kernel's default
	size := loadBytes(t) / int64(len(netlab.Families))
	l.keepsHash(t, f, size, true)
	l.keepsHash(t, f, size, false)
}

// smallPackets also checks that the pump has joined some. Otherwise the hashes would say nothing about joining.
func (l link) smallPackets(t *testing.T, f netlab.Family) {
	const latePackets = 20 // the last ACKs and FINs may still be on their way
	l.limitSegments(t, "1")
	size := loadBytes(t) / 8
	fewestSegments := uint64(size) / uint64(l.child.Endpoint.MTUBytes)
	for _, up := range []bool{true, false} {
		readBefore, writtenBefore := l.pumped(t, up)
		l.keepsHash(t, f, size, up)
		read, written := l.pumped(t, up)
		read -= readBefore
		written -= writtenBefore
		t.Logf("%s: the pump has read %d packets, and written %d", direction(up), read, written)
		if read < fewestSegments || written+latePackets >= read {
			t.Errorf("%s: want at least %d packets read, and some of them joined", direction(up), fewestSegments)
		}
	}
}

// limitSegments sets the most segments in a packet of a new connection, at both of its ends.
func (l link) limitSegments(t *testing.T, most string) {
	t.Helper()
	l.child.Run(t, "ip", "link", "set", "mkn0", "gso_max_segs", most)
	l.internet.Run(t, "ip", "link", "set", "inet0", "gso_max_segs", most)
}

// pumped returns how many packets the pump has read from one TUN, and written to the other.
func (l link) pumped(t *testing.T, up bool) (read, written uint64) {
	t.Helper()
	host := l.pod.LinkCounters(t, "eth0")
	child := l.child.LinkCounters(t, "mkn0")
	if up {
		return child.TxPackets, host.RxPackets
	}
	return host.TxPackets, child.RxPackets
}

// shimCountsAsItsTun compares the counters of packets from the child. The shim counts a packet after it has written it.
func (l link) shimCountsAsItsTun(t *testing.T) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		shim := l.child.ShimCounters(t)
		tun := l.pod.LinkCounters(t, "eth0")
		if shim.RxPackets != tun.RxPackets || shim.RxBytes != tun.RxBytes {
			return fmt.Errorf("the shim counts %d packets and %d bytes from the child, but its TUN %d and %d",
				shim.RxPackets, shim.RxBytes, tun.RxPackets, tun.RxBytes)
		}
		return nil
	})
}

func (l link) keepsHash(t *testing.T, f netlab.Family, size int64, up bool) {
	t.Helper()
	begin := time.Now()
	sent, got, err := l.transfer(t, f, size, up)
	if err != nil {
		t.Fatalf("%s: %v", direction(up), err)
	}
	if !bytes.Equal(sent, got) {
		t.Errorf("%s: %d bytes arrived as others", direction(up), size)
	}
	took := time.Since(begin)
	t.Logf("%s: %d MiB in %s, %.2f Gbit/s",
		direction(up), size>>20, took.Round(time.Millisecond), float64(size)*8/1e9/took.Seconds())
}

func direction(up bool) string {
	if up {
		return "from the child"
	}
	return "to the child"
}

// transfer sends size bytes over a TCP connection that the child opens. It returns the
// hashes of the sent and of the received bytes.
func (l link) transfer(t *testing.T, f netlab.Family, size int64, up bool) (sent, got []byte, err error) {
	t.Helper()
	var listener net.Listener
	l.internet.Do(t, func() { listener, err = net.Listen("tcp", netlab.At(f.Internet, 0)) })
	if err != nil {
		return nil, nil, err
	}
	defer listener.Close()
	type end struct {
		sum []byte
		err error
	}
	far := make(chan end, 1)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			far <- end{nil, err}
			return
		}
		sum, err := half(conn, size, !up)
		far <- end{sum, err}
	}()
	var conn net.Conn
	l.child.Do(t, func() { conn, err = net.DialTimeout("tcp", listener.Addr().String(), node.Patience) })
	if err != nil {
		return nil, nil, err
	}
	near, err := half(conn, size, up)
	if err != nil {
		_ = listener.Close() // the other end closes with the connection
	}
	other := <-far
	if err := errors.Join(err, other.err); err != nil {
		return nil, nil, err
	}
	if up {
		return near, other.sum, nil
	}
	return other.sum, near, nil
}

// half sends or receives size random bytes, closes the connection, and returns their hash.
func half(conn net.Conn, size int64, send bool) ([]byte, error) {
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Minute + time.Duration(size>>20)*time.Second)); err != nil {
		return nil, err
	}
	sum := sha256.New()
	if !send {
		_, err := io.CopyN(sum, conn, size)
		return sum.Sum(nil), err
	}
	source := rand.NewChaCha8([32]byte{byte(size >> 20), 1})
	buf := make([]byte, 256<<10)
	for size > 0 {
		b := buf[:min(size, int64(len(buf)))]
		_, _ = source.Read(b) // never fails
		sum.Write(b)
		if _, err := conn.Write(b); err != nil {
			return nil, err
		}
		size -= int64(len(b))
	}
	return sum.Sum(nil), nil
}

// noBadChecksums checks that the namespaces have received no bad checksum.
func noBadChecksums(t *testing.T, namespaces ...*netlab.Namespace) {
	t.Helper()
	for _, ns := range namespaces {
		for protocol, n := range csumErrors(t, ns) {
			if n != 0 {
				t.Errorf("namespace %s: %d bad %s checksums", ns.Name, n, protocol)
			}
		}
	}
}

// csumErrors returns InCsumErrors of every protocol in /proc/net/snmp.
func csumErrors(t *testing.T, ns *netlab.Namespace) map[string]int {
	t.Helper()
	errs, names := map[string]int{}, map[string][]string{}
	for line := range strings.Lines(ns.Run(t, "cat", "/proc/net/snmp")) {
		protocol, rest, _ := strings.Cut(line, ":")
		fields := strings.Fields(rest)
		if names[protocol] == nil {
			names[protocol] = fields
			continue
		}
		for i, name := range names[protocol] {
			if name == "InCsumErrors" {
				errs[protocol], _ = strconv.Atoi(fields[i])
			}
		}
	}
	if len(errs) < 3 { // Icmp, Tcp, Udp
		t.Fatalf("/proc/net/snmp of %s counts bad checksums of %v only", ns.Name, errs)
	}
	return errs
}

// A child sends several datagrams in one piece, and the kernel cuts them (USO). After
// MASQUERADE they arrive as separate datagrams, and so do the answers.
func testSegmentedDatagramsKeepTheirBoundaries(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	ep := n.Add(t, "c1", pod, "eth0")
	child := n.Boot(t, ep, "g1")
	const each, count, short = 1000, 30, 7 // the last datagram is shorter
	for _, mode := range offloadModes {
		t.Run(mode.name, func(t *testing.T) {
			setOffloads(t, n, mode.value)
			far, near := udpSocket(t, n.Internet, netlab.InternetAddr+":0"), udpSocket(t, child.Namespace, ep.Address.String()+":0")
			for _, s := range []*net.UDPConn{far, near} {
				segment(t, s, each)
			}
			before := shimStats(t, n, ep).Counters
			to := far.LocalAddr().(*net.UDPAddr).AddrPort()
			for round := range 20 {
				payload := make([]byte, each*count+short)
				_, _ = rand.NewChaCha8([32]byte{byte(round)}).Read(payload) // never fails
				if _, err := near.WriteToUDPAddrPort(payload, to); err != nil {
					t.Fatal(err)
				}
				from := datagrams(t, far, payload, each)
				if from.String() == near.LocalAddr().String() || from.IP.String() != netlab.HostAddr {
					t.Fatalf("round %d: datagrams come from %s, want the host's address", round, from)
				}
				if _, err := far.WriteToUDP(payload, from); err != nil {
					t.Fatal(err)
				}
				datagrams(t, near, payload, each)
			}
			after := shimStats(t, n, ep).Counters
			t.Logf("%d datagrams each way in %d and %d packets at the pump", 20*(count+1), after.RxPackets-before.RxPackets, after.TxPackets-before.TxPackets)
			if got := after.RxPackets - before.RxPackets; got > 20*10 {
				t.Errorf("the child's kernel cut the datagrams itself: %d packets", got)
			}
			noBadChecksums(t, n.Internet, child.Namespace)
		})
	}
}

func udpSocket(t *testing.T, ns *netlab.Namespace, addr string) *net.UDPConn {
	t.Helper()
	var conn net.PacketConn
	var err error
	ns.Do(t, func() { conn, err = net.ListenPacket("udp4", addr) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // the test may have closed it already
	return conn.(*net.UDPConn)
}

// segment makes the kernel cut the data of a socket into datagrams (UDP_SEGMENT, udp(7)).
func segment(t *testing.T, s *net.UDPConn, size int) {
	t.Helper()
	raw, err := s.SyscallConn()
	if err == nil {
		var inner error
		err = raw.Control(func(fd uintptr) { inner = unix.SetsockoptInt(int(fd), unix.SOL_UDP, unix.UDP_SEGMENT, size) })
		err = errors.Join(err, inner)
	}
	if err != nil {
		t.Fatalf("UDP_SEGMENT: %v", err)
	}
}

// datagrams receives a payload in pieces of the given size, in order. It returns the
// sender's address.
func datagrams(t *testing.T, s *net.UDPConn, want []byte, size int) *net.UDPAddr {
	t.Helper()
	if err := s.SetReadDeadline(time.Now().Add(node.Patience)); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 64<<10)
	var from *net.UDPAddr
	for i := 0; len(want) > 0; i++ {
		n, addr, err := s.ReadFromUDP(buf)
		if err != nil {
			t.Fatalf("datagram %d: %v", i, err)
		}
		piece := want[:min(size, len(want))]
		if !bytes.Equal(buf[:n], piece) {
			t.Fatalf("datagram %d: %d bytes, want %d and the same ones", i, n, len(piece))
		}
		want, from = want[len(piece):], addr
	}
	return from
}
