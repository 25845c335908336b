package usage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"mknet/internal/link/inetsum"
	"mknet/internal/linux/fdpass"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A mix has mixBytes of payload. With their headers, those fit the veth's queue.
const mixBytes, vethQueueBytes = 1_700_000, 2_400_000

// TestLinkLosesNoMoreThanAVeth sends generated bursts through a slow child's link, and through a veth of the same rate.
// Two seeds in a row are plain and sealed, and four cover both families for each. MKNET_SEED is the first seed, and
// MKNET_STORIES their number.
func TestLinkLosesNoMoreThanAVeth(t *testing.T) {
	first, errSeed := strconv.Atoi(cmp.Or(os.Getenv("MKNET_SEED"), "0"))
	stories, errStories := strconv.Atoi(cmp.Or(os.Getenv("MKNET_STORIES"), "2"))
	netlab.Must(t, errors.Join(errSeed, errStories))
	n := node.NewDual(t)
	veth := slowVeth(t, n.Internet)
	for seed := first; seed < first+stories; seed++ {
		n.Run(t, fmt.Sprint("seed", seed), func(t *testing.T) {
			w := bootSlowChild(t, n, fmt.Sprint("tenant-", seed), fmt.Sprintf("--sealed=%t", seed%2 == 1))
			family := netlab.Families[(seed+seed/2)%2]
			netlab.MustPing(t, w.Namespace, family.Internet)
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			for _, upload := range []bool{false, true} {
				m := newMix(random, family, upload)
				control := m.play(t, veth, n.Internet, nil)
				if control != (damage{}) {
					t.Fatalf("upload %t: the veth has %+v", upload, control)
				}
				tun := func() uint64 { return w.Sandbox.LinkCounters(t, w.Endpoint.IfName).TxPackets }
				if upload {
					tun = func() uint64 { return w.LinkCounters(t, "mkn0").TxPackets }
				}
				atPeer, atChild := startCuttingCapture(t, n.Internet), startCuttingCapture(t, w.Namespace)
				start := usageOf(t, n, w.Workload)
				if got := m.play(t, w.Namespace, n.Internet, tun); got != control {
					t.Fatalf("upload %t: %+v of %d messages, and the veth has none; repeat with MKNET_SEED=%d",
						upload, got, len(m.messages), seed)
				}
				netlab.Eventually(t, node.Patience/4, func() error {
					now := usageOf(t, n, w.Workload)
					if upload {
						return within1Percent("sent bytes", now.SentBytes-start.SentBytes, atPeer.read(t).bytes)
					}
					want := atChild.read(t)
					return errors.Join(
						within1Percent("received bytes", now.ReceivedBytes-start.ReceivedBytes, want.bytes),
						within1Percent("received packets", now.ReceivedPackets-start.ReceivedPackets, want.packets))
				})
				atPeer.stop(t)
				atChild.stop(t)
			}
		})
	}
}

// slowVeth returns a namespace that reaches the internet by a veth with the rate slowBits.
func slowVeth(t *testing.T, internet *netlab.Namespace) *netlab.Namespace {
	ns := netlab.New(t)
	ns.Run(t, "ip", "link", "add", "slow", "type", "veth", "peer", "name", "slow", "netns", internet.Path())
	for i, end := range []*netlab.Namespace{internet, ns} {
		end.Run(t, "sh", "-ec", `ip link set slow mtu 1400 up
			ip addr add 198.18.0.$0/24 dev slow
			ip addr add fd18::$0/64 dev slow nodad
			tc qdisc add dev slow root tbf rate $1 burst 128k limit $2`,
			strconv.Itoa(i+1), strconv.Itoa(slowBits), strconv.Itoa(vethQueueBytes))
	}
	ns.Run(t, "sh", "-ec", "ip route add default via 198.18.0.1; ip route add default via fd18::1")
	for _, f := range netlab.Families {
		netlab.MustPing(t, ns, f.Internet)
	}
	return ns
}

// mix is a burst of datagrams and pings beside a TCP stream.
type mix struct {
	family   netlab.Family
	upload   bool
	messages []message
	stream   []byte
}

// message is a datagram of one of the UDP flows, or a ping.
type message struct {
	flow    int
	payload []byte // begins with the message's number
}

const udpFlows, pingFlow = 4, 4

type damage struct{ lost, wrong int }

func newMix(random *rand.Rand, family netlab.Family, upload bool) mix {
	fill := func(size int) []byte {
		b := make([]byte, size)
		for i := range b {
			b[i] = byte(random.Uint32())
		}
		return b
	}
	m := mix{family: family, upload: upload, stream: fill(20_000 + random.IntN(80_000))}
	const pings = 16 // a kernel sends no reply while 128 KiB of them wait in a qdisc
	nextPing := 0
	for total := len(m.stream); total < mixBytes; {
		flow := random.IntN(udpFlows)
		size := 8 + random.IntN(1300>>random.IntN(4))
		count := 1
		switch {
		case total >= nextPing:
			flow = pingFlow
			size = 8 + random.IntN(2500)
			nextPing = total + mixBytes/pings
		case random.IntN(8) == 0: // fragments
			size = 1400 + random.IntN(4000)
		default:
			count += random.IntN(40)
		}
		for range count { // the pump joins datagrams of one size
			payload := fill(size)
			binary.BigEndian.PutUint32(payload, uint32(len(m.messages)))
			m.messages = append(m.messages, message{flow, payload})
			total += size
		}
	}
	return m
}

// play sends the mix between a tenant and its peer. The tenant opens all flows, so its pings cross in both directions.
//
// tun counts the packets that the pump has read. A TUN holds only 1,000, so the burst waits for a pump that has no CPU.
func (m mix) play(t *testing.T, tenant, peer *netlab.Namespace, tun func() uint64) damage {
	seen := &arrivals{mix: m, got: map[uint32]bool{}}
	var senders []func([]byte) error
	for range udpFlows {
		senders = append(senders, m.openUDP(t, tenant, peer, seen))
	}
	senders = append(senders, m.openPings(t, tenant, seen))
	var stream errgroup.Group
	m.startStream(t, tenant, peer, &stream)

	const ahead = 200
	var before uint64
	for i, next := range m.messages {
		if tun != nil && i%ahead == 0 {
			for end := time.Now().Add(time.Second); i > 0 && tun() < before+ahead && time.Now().Before(end); {
				time.Sleep(time.Millisecond)
			}
			before = tun()
		}
		netlab.Must(t, senders[next.flow](next.payload))
	}
	netlab.Must(t, stream.Wait())
	for end := time.Now().Add(node.Patience / 4); seen.damage().lost > 0 && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	return seen.damage()
}

func (m mix) openUDP(t *testing.T, tenant, peer *netlab.Namespace, seen *arrivals) (send func([]byte) error) {
	var near, far *net.UDPConn
	address := &net.UDPAddr{IP: net.ParseIP(m.family.Internet)}
	netlab.Must(t, peer.Enter(func() (err error) {
		far, err = net.ListenUDP("udp", address)
		return err
	}))
	netlab.Must(t, tenant.Enter(func() (err error) {
		near, err = net.DialUDP("udp", nil, far.LocalAddr().(*net.UDPAddr))
		return err
	}))
	prepare(t, near)
	prepare(t, far)
	afterNAT := firstSender(t, near, far)
	netlab.Must(t, far.SetReadDeadline(time.Time{}))
	if m.upload {
		go seen.receive(far, 0)
		return func(b []byte) error { _, err := near.Write(b); return err }
	}
	go seen.receive(near, 0)
	return func(b []byte) error { _, err := far.WriteToUDP(b, afterNAT); return err }
}

func (m mix) openPings(t *testing.T, tenant *netlab.Namespace, seen *arrivals) (send func([]byte) error) {
	var socket *net.IPConn
	netlab.Must(t, tenant.Enter(func() (err error) {
		socket, err = net.ListenIP(m.family.Pick("ip4:1", "ip6:58"), nil)
		return err
	}))
	prepare(t, socket)
	request := []byte{8, 0, 0, 0, 7, 7, 0, 0}
	if m.family == netlab.IPv6 {
		request[0] = 128
	}
	go seen.receive(socket, len(request))
	return func(b []byte) error {
		packet := append(bytes.Clone(request), b...)
		binary.BigEndian.PutUint16(packet[2:], ^inetsum.Add(0, packet)) // the kernel replaces it in IPv6
		_, err := socket.WriteToIP(packet, &net.IPAddr{IP: net.ParseIP(m.family.Internet)})
		return err
	}
}

func (m mix) startStream(t *testing.T, tenant, peer *netlab.Namespace, group *errgroup.Group) {
	var listener net.Listener
	var from, to net.Conn
	netlab.Must(t, peer.Enter(func() (err error) {
		listener, err = net.Listen("tcp", netlab.At(m.family.Internet, 0))
		return err
	}))
	defer listener.Close()
	netlab.Must(t, tenant.Enter(func() (err error) {
		to, err = net.DialTimeout("tcp", listener.Addr().String(), node.Patience)
		return err
	}))
	from, err := listener.Accept()
	netlab.Must(t, err)
	if m.upload {
		from, to = to, from
	}
	netlab.Must(t, to.SetDeadline(time.Now().Add(node.Patience)))
	group.Go(func() error {
		_, err := from.Write(m.stream)
		return errors.Join(err, from.Close())
	})
	group.Go(func() error {
		got, err := io.ReadAll(to)
		if !bytes.Equal(got, m.stream) {
			err = errors.Join(err, errors.New("the TCP stream has changed"))
		}
		return errors.Join(err, to.Close())
	})
}

// prepare gives a socket room for a whole mix, and closes it after the test.
func prepare(t *testing.T, socket net.PacketConn) {
	t.Cleanup(func() { _ = socket.Close() })
	netlab.Must(t, fdpass.Control(socket.(syscall.Conn), func(fd int) error {
		return errors.Join(
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 32<<20),
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 32<<20))
	}))
}

// arrivals compares what arrives with a mix.
type arrivals struct {
	mix   mix
	mu    sync.Mutex
	got   map[uint32]bool
	wrong int // changed or repeated
}

// receive reads until the socket is closed. headerBytes is 0 for UDP, and else the size of an ICMP header.
func (a *arrivals) receive(socket net.PacketConn, headerBytes int) {
	buffer := make([]byte, 8000)
	for {
		size, _, err := socket.ReadFrom(buffer)
		if err != nil {
			return
		}
		isEchoReply := buffer[0] == 0 || buffer[0] == 129
		if size >= headerBytes+4 && (headerBytes == 0 || isEchoReply) { // firstSender may repeat its byte
			a.note(buffer[headerBytes:size])
		}
	}
}

func (a *arrivals) note(payload []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	number := binary.BigEndian.Uint32(payload)
	if int(number) >= len(a.mix.messages) || a.got[number] || !bytes.Equal(payload, a.mix.messages[number].payload) {
		a.wrong++
		return
	}
	a.got[number] = true
}

func (a *arrivals) damage() damage {
	a.mu.Lock()
	defer a.mu.Unlock()
	return damage{lost: len(a.mix.messages) - len(a.got), wrong: a.wrong}
}
