package hostile

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// Each loss may double the time until TCP tries again.
const lossesOfClient = 3

const guestWire, serverWire = "before the host", "behind the host"

// weather loses, repeats and reorders the segments of honest clients and their servers.
type weather struct {
	sync.Mutex
	clients map[uint16]*client // by port, which NAT keeps
	late    sync.WaitGroup
}

// client is one connection of Linux and crypto/tls.
type client struct {
	seed    uint64
	cookies bool // at its server
	family  netlab.Family
	config  *tls.Config
	segment int      // the MSS
	texts   [][]byte // the server returns each

	luck   dice   // weather's lock guards these
	start  uint32 // of its stream
	losses int
	story  strings.Builder
}

func newClient(seed uint64, cookies bool) *client {
	d := newDice(seed)
	c := &client{seed: seed, cookies: cookies, luck: d, family: pick(d, netlab.Families...), segment: pick(d, 100, 536, 1300), config: &tls.Config{
		ServerName: goodName, InsecureSkipVerify: true, MaxVersion: pick[uint16](d, tls.VersionTLS12, tls.VersionTLS13, tls.VersionTLS13),
		// The server has only P-256, so the others get a HelloRetryRequest.
		CurvePreferences: []tls.CurveID{pick(d, tls.CurveP256, tls.X25519, tls.X25519MLKEM768), tls.CurveP256},
	}}
	for range 3 {
		c.texts = append(c.texts, d.noise(1+d.IntN(pick(d, 10, 3000))))
	}
	fmt.Fprintf(&c.story, "%s, %s, %v, MSS %d\n", c.family, tls.VersionName(c.config.MaxVersion), c.config.CurvePreferences, c.segment)
	return c
}

func (c *client) port() uint16 { return uint16(firstGuestPort + c.seed%guestPorts) }

// on returns the carrier for a wire whose link header has so many bytes.
func (w *weather) on(wire string, linkBytes int) func(*os.File, []byte) {
	return func(to *os.File, frame []byte) {
		now, later := w.fate(wire, parse(frame[pump.VnetHeaderBytes+linkBytes:]))
		if now {
			_, _ = to.Write(frame)
		}
		if later > 0 {
			frame := slices.Clone(frame)
			w.late.Go(func() { time.Sleep(later); _, _ = to.Write(frame) })
		}
	}
}

func (w *weather) fate(wire string, m message) (now bool, later time.Duration) {
	w.Lock()
	defer w.Unlock()
	c := w.clients[max(m.from.Port(), m.to.Port())]
	if c == nil || m.proto != tcp {
		return true, 0
	}
	if m.flags&(syn|ack) == syn {
		c.start = m.seq + 1
	}
	// A known limit: if two different cookies are on their way to the guest, it can use only the newer one.
	lostCookie := wire == guestWire && m.flags&(syn|ack) == syn|ack && c.cookies
	switch n := c.luck.IntN(20); {
	case c.cookies && m.seq == c.start && len(m.data) > 0:
		now = true // also without mknet, such a server resets a connection that begins with a later segment
	case n == 0 && c.losses < lossesOfClient && !lostCookie:
		c.losses++
	case n < 4:
		now, later = n == 1, time.Duration(1+c.luck.IntN(50))*time.Millisecond
	default:
		now = true
	}
	fmt.Fprintf(&c.story, "%s, to port %d: flags %#x at %d, %d bytes; passes now: %v, later: %v\n", wire, m.to.Port(), m.flags, m.numbers, len(m.data), now, later)
	return now, later
}

// talk connects, and checks that each text comes back.
func (c *client) talk(t *testing.T, from *node.Workload) (err error) {
	var conn net.Conn
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: int(c.port())}, Timeout: 2 * node.Patience, Control: withSegment(c.segment)}
	from.Do(t, func() { conn, err = dialer.Dial("tcp", netip.AddrPortFrom(site(c.family), tlsPort).String()) })
	if err != nil {
		return err
	}
	defer conn.Close()
	err = errors.Join(conn.SetDeadline(time.Now().Add(2*node.Patience)), conn.(*net.TCPConn).SetLinger(0))
	secure := tls.Client(conn, c.config)
	for _, text := range c.texts {
		got := make([]byte, len(text))
		if err == nil {
			_, err = secure.Write(text)
		}
		if err == nil {
			_, err = io.ReadFull(secure, got)
		}
		if err == nil && !bytes.Equal(got, text) {
			err = errors.New("another text has come back")
		}
	}
	return err
}

func withSegment(bytes int) func(_, _ string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) (err error) {
		closed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, bytes) })
		return errors.Join(closed, err)
	}
}

// serveEcho serves TLS until the test ends.
func serveEcho(t *testing.T, ns *netlab.Namespace) {
	config := &tls.Config{Certificates: sites.Serve(t, ns, 0, nil).TLS.Certificates, CurvePreferences: []tls.CurveID{tls.CurveP256}}
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	listener := sites.Listen(t, ns, tlsPort)
	all.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_ = conn.(*net.TCPConn).SetLinger(0) // a closing socket would keep its namespace
			all.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(t.Context(), func() { conn.Close() })()
				secure := tls.Server(conn, config)
				_, _ = io.Copy(secure, secure) // the client reports errors
			})
		}
	})
}

// moveSite puts the site into a namespace of its own, behind a wire with weather.
func moveSite(t *testing.T, internet *netlab.Namespace, w *weather) *netlab.Namespace {
	far := netlab.New(t)
	a, errA := internet.OpenQueue("wire", unix.IFF_TUN)
	b, errB := far.OpenQueue("wire", unix.IFF_TUN)
	netlab.Must(t, errors.Join(errA, errB))
	join(t, a, b, w.on(serverWire, 0))
	const up = "ip link set wire up txqueuelen 10000; ethtool -K wire tso off; "
	four, six := site(netlab.IPv4).String(), site(netlab.IPv6).String()
	internet.Run(t, "sh", "-ec", up+"sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1; for to in $0 $1; do ip route add $to dev wire table local; done", four, six)
	far.Run(t, "sh", "-ec", up+"ip addr add $0 dev wire; ip addr add $1 dev wire nodad; ip route add default dev wire; ip -6 route add default dev wire; sysctl net.ipv4.tcp_no_metrics_save=1", four, six)
	return far
}

// The weather is bad on both sides of the guards. A seed repeats a client's choices, but not the
// kernel's timing, so a failure prints each segment.
func TestHonestClients(t *testing.T) {
	first, count := firstSeed(t), setting(t, "MKNET_CLIENTS", 60, 600)
	cdn, w := sites.New(t), &weather{clients: map[uint16]*client{}}
	t.Cleanup(w.late.Wait)
	far, guest := moveSite(t, cdn.Internet, w), cdn.BootWorkload(t, "tap", "guest", nil)
	serveEcho(t, far)
	host, nic := takeVMM(t, guest)
	join(t, host, nic, w.on(guestWire, 14))
	guest.Run(t, "ethtool", "-K", "ens1", "tso", "off") // so that each segment has its own fate
	cdn.Allow(t, guest, "deny", sites.Rule("tls", goodName))
	for half, cookies := range []string{"0", "2"} {
		far.Run(t, "sysctl", "net.ipv4.tcp_syncookies="+cookies)
		var all sync.WaitGroup
		places := make(chan struct{}, 100)
		for seed := first; seed < first+count; seed++ {
			if seed%2 != uint64(half) {
				continue
			}
			places <- struct{}{}
			sites.Resolve(t, guest, goodName)
			all.Go(func() { w.mustGetThrough(t, newClient(seed, cookies != "0"), guest); <-places })
		}
		all.Wait()
	}
}

func (w *weather) mustGetThrough(t *testing.T, c *client, from *node.Workload) {
	w.Lock()
	w.clients[c.port()] = c
	w.Unlock()
	err := c.talk(t, from)
	w.Lock()
	defer w.Unlock()
	delete(w.clients, c.port())
	if err != nil {
		t.Errorf("MKNET_SEED=%d MKNET_CLIENTS=1: %v\n%s", c.seed, err, &c.story)
	}
}
