package attack

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// floodEnv makes this binary a flood: "LINK OFFSET FRAME" sends the frame for ever, with
// another source and destination port each time if OFFSET is not 0. "idle" only computes.
const floodEnv = "MKNET_FLOOD"

func flood() error {
	words := strings.Fields(os.Getenv(floodEnv))
	for len(words) == 1 {
	}
	at, err := strconv.Atoi(words[1])
	if err != nil {
		return err
	}
	b, err := hex.DecodeString(words[2])
	if err != nil {
		return err
	}
	fd, err := packetSocket(words[0])
	port := binary.BigEndian.Uint16(b[at+2:])
	for i := 0; err == nil; i++ {
		if at > 0 {
			ports := uint32(1024+i%64000)<<16 | uint32(port+uint16(i/64000))
			binary.BigEndian.PutUint32(b[at:], ports)
			if len(b) >= at+20 {
				binary.BigEndian.PutUint32(b[at+4:], ^ports) // TCP's checksum stays right
			}
		}
		if _, err = unix.Write(fd, b); errors.Is(err, unix.ENOBUFS) {
			err = nil
		}
	}
	return err
}

// start starts a flood in the endpoint's namespace, stopped.
func (e end) start(t *testing.T, what string) *process.Process {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("nsenter", "--net="+e.Path(), "--", self)
	cmd.Env = append(os.Environ(), floodEnv+"="+what)
	p, err := process.Start("", cmd)
	if err != nil {
		t.Fatal(err)
	}
	p.Signal(syscall.SIGSTOP)
	t.Cleanup(p.Kill)
	return p
}

// startFlood prepares a flood of the packet. If ports is true, each one begins a new connection.
func (e end) startFlood(t *testing.T, p packet, ports bool) *process.Process {
	t.Helper()
	at := 0
	if ports {
		at = len(e.ethernet(0, nil)) + int(p.header())
	}
	return e.start(t, fmt.Sprintf("%s %d %x", e.link, at, e.frame(p)))
}

// floodKind has the packet of an attacker, and the argument ports of startFlood.
type floodKind struct {
	name  string
	ports bool
	packet
}

func (l *lab) floods(f netlab.Family) []floodKind {
	internet, pod := f.Addr(netlab.InternetAddr), l.neighbours[0].in(f)
	return []floodKind{
		{"floods: UDP connections", true, packet{dst: internet, proto: udp, port: 1000}},
		{"floods: TCP connections", true, packet{dst: internet, proto: tcp, port: 1000, flags: ack}},
		{"floods: all ports towards the resolver", true, packet{dst: internet, proto: udp, port: 53}},
		{"floods: UDP connections to a neighbour", true, packet{dst: pod, proto: udp, port: 1000}},
		{"floods: TCP connections to a neighbour", true, packet{dst: pod, proto: tcp, port: 80, flags: syn}},
		{"floods: small packets", false, packet{dst: internet, proto: udp, port: 9}},
		{"floods: large packets", false, packet{dst: internet, proto: udp, port: 9, payload: make([]byte, 1300)}},
		{"floods: wrong source", false, packet{src: pod, dst: internet, proto: udp, port: 9}},
	}
}

// stream sends from a neighbour to the internet as fast as it can, and counts the bytes
// that arrive.
func (l *lab) stream(t *testing.T) *atomic.Int64 {
	t.Helper()
	var server net.Listener
	var out, in net.Conn
	var err error
	l.Internet.Do(t, func() { server, err = net.Listen("tcp4", netlab.InternetAddr+":5001") })
	if err == nil {
		l.neighbours[0].Do(t, func() { out, err = net.Dial("tcp4", server.Addr().String()) })
	}
	if err == nil {
		in, err = server.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	var bytes atomic.Int64
	var both sync.WaitGroup
	both.Go(func() {
		for b := make([]byte, 128<<10); ; {
			if _, err := out.Write(b); err != nil {
				return
			}
		}
	})
	both.Go(func() {
		for b := make([]byte, 256<<10); ; {
			n, err := in.Read(b)
			if err != nil {
				return
			}
			bytes.Add(int64(n))
		}
	})
	t.Cleanup(func() { server.Close(); out.Close(); in.Close(); both.Wait() })
	return &bytes
}

// resolver answers datagrams.
func (l *lab) resolver(t *testing.T) {
	t.Helper()
	var c net.PacketConn
	var err error
	l.Internet.Do(t, func() { c, err = net.ListenPacket("udp", ":53") })
	if err != nil {
		t.Fatal(err)
	}
	var done sync.WaitGroup
	done.Go(func() {
		for b := make([]byte, 64); ; {
			n, from, err := c.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = c.WriteTo(b[:n], from)
		}
	})
	t.Cleanup(func() { c.Close(); done.Wait() })
}

// resolve asks the resolver until it answers.
func resolve(t *testing.T, f netlab.Family, ns *netlab.Namespace) {
	t.Helper()
	ask(t, f, ns, []byte("?"))
}

func ask(t *testing.T, f netlab.Family, ns *netlab.Namespace, question []byte) {
	t.Helper()
	var c net.Conn
	var err error
	ns.Do(t, func() { c, err = net.Dial("udp", netlab.At(f.Internet, 53)) })
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for range 20 {
		_ = c.SetDeadline(time.Now().Add(time.Second))
		if _, err = c.Write(question); err == nil {
			if _, err = c.Read(make([]byte, 1)); err == nil {
				return
			}
		}
	}
	t.Errorf("no answer from the resolver: %v", err)
}

// felt is the effect on the neighbours and the host during a flood.
type felt struct {
	perSecond float64         // bytes
	connects  []time.Duration // DNS and TCP connect to the internet
}

func (l *lab) feel(t *testing.T, bytes *atomic.Int64, window time.Duration) (f felt) {
	t.Helper()
	begin, before := time.Now(), bytes.Load()
	for len(f.connects) == 0 || time.Since(begin) < window && !t.Failed() {
		for _, ns := range []*netlab.Namespace{l.neighbours[0].Namespace, l.neighbours[1].Namespace, nil} {
			for _, family := range netlab.Families { // they share the host's table
				one := time.Now()
				resolve(t, family, ns)
				netlab.MustConnect(t, ns, netlab.At(family.Internet, 80))
				f.connects = append(f.connects, time.Since(one))
			}
		}
	}
	f.perSecond = float64(bytes.Load()-before) / time.Since(begin).Seconds()
	return f
}

// conntrackEntries returns the "count" or the "max" of the host's table.
func conntrackEntries(t *testing.T, name string) int {
	t.Helper()
	text, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
	if err != nil {
		t.Fatal(err)
	}
	entries, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	return entries
}

// During a flood the neighbours keep their connections and most of their throughput. The
// test compares that with an attacker that only uses the processor, because the network
// cannot limit this.
func TestFloods(t *testing.T) {
	l := newLab(t)
	l.resolver(t)
	for _, f := range netlab.Families {
		netlab.ServeTCP(t, l.Internet, netlab.At(f.Internet, 80))
	}
	bytes := l.stream(t)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { l.feelFloods(t, f, bytes) })
	// Whether a flood has reached a limit depends on the machine's speed. None may break the node.
	if found := l.Doctor(t, "daemon", "iptables", "denials", "nftables", "objects"); len(found) > 0 {
		t.Errorf("after the floods doctor finds %q", found)
	}
}

func (l *lab) feelFloods(t *testing.T, family netlab.Family, bytes *atomic.Int64) {
	for _, f := range l.floods(family) {
		for _, from := range l.attackers {
			if !long && !f.ports || f.dst == l.neighbours[0].in(family) && from.kind == "child" {
				continue // a child does not reach pods
			}
			t.Run(strings.ReplaceAll(f.name, " ", "_")+"/"+from.kind, func(t *testing.T) {
				p := f.packet
				p.src = cmp.Or(p.src, from.in(family))
				flood := from.startFlood(t, p, f.ports)
				if !long {
					l.during(t, bytes, 500*time.Millisecond, flood)
					return
				}
				if f.ports {
					l.during(t, bytes, 2*time.Second, flood) // fills the tables
				}
				effect := l.compare(t, bytes, flood, from.startControl(t))
				if entries := conntrackEntries(t, "count"); entries > conntrackEntries(t, "max")*9/10 {
					t.Errorf("%d entries of connection tracking", entries)
				}
				t.Log(effect)
			})
		}
	}
}

// Without a hard limit a flood takes the ports towards the resolver, until mknetd takes
// them back.
func TestFloodOfPortsIsNamed(t *testing.T) {
	l := newLab(t)
	netlab.EachFamily(t, l.floodOfPortsIsNamed)
}

func (l *lab) floodOfPortsIsNamed(t *testing.T, f netlab.Family) {
	from := l.pod(t, "bad-in-"+f.String())
	flood := from.startFlood(t, from.toInternet(f, 53, nil), true)

	// A running mknetd evicts a slow flood's entries before they harm a neighbour, and names no
	// endpoint. So the flood gets a head start, and its entries stay new on a machine of any speed.
	const lifetime, most = "net.netfilter.nf_conntrack_udp_timeout", 50_000
	l.Stop(t)
	netlab.Run(t, "conntrack", "-F") // of the other family
	usual := strings.TrimSpace(netlab.Run(t, "sysctl", "-n", lifetime))
	netlab.Run(t, "sysctl", lifetime+"=600")
	flood.Signal(syscall.SIGCONT)
	netlab.Eventually(t, 5*node.Patience, func() error {
		count, err := strconv.Atoi(strings.TrimSpace(netlab.Run(t, "sysctl", "-n", "net.netfilter.nf_conntrack_count")))
		if err == nil && count < most {
			err = fmt.Errorf("conntrack has %d entries, want %d", count, most)
		}
		return err
	})
	flood.Signal(syscall.SIGSTOP)
	netlab.Run(t, "sysctl", lifetime+"="+usual)
	l.Start(t)
	l.named(t, from, "health")
	flood.Signal(syscall.SIGCONT)
	l.resolver(t)
	for range 100 {
		for _, ns := range []*netlab.Namespace{l.neighbours[0].Namespace, l.neighbours[1].Namespace, nil} {
			resolve(t, f, ns)
		}
	}
}

// doctor names only the endpoints that have reached a limit. The families flood side by side,
// because mknetd counts every 30 s.
func TestEndpointAtItsLimitIsNamed(t *testing.T) {
	l := newLab(t, "connectionLimit: 10")
	var attackers []end
	var floods []*process.Process
	for _, f := range netlab.Families {
		from := l.pod(t, "bad-in-"+f.String())
		flood := from.startFlood(t, from.toInternet(f, 1000, nil), true)
		flood.Signal(syscall.SIGCONT)
		l.named(t, from, "connections")
		netlab.Contains(t, netlab.Run(t, l.Daemon, "endpoints", "--config", l.Config, from.ContainerID), "connections: 10\n")
		flood.Signal(syscall.SIGSTOP)
		attackers, floods = append(attackers, from), append(floods, flood)
	}
	netlab.Eventually(t, 2*node.Patience, func() error {
		for _, flood := range floods {
			flood.Signal(syscall.SIGCONT) // for a moment, because connections expire
			time.Sleep(5 * time.Millisecond)
			flood.Signal(syscall.SIGSTOP)
		}
		if out := netlab.Run(t, "curl", "-s", "--unix-socket", l.Socket, "http://mknetd/metrics"); !strings.Contains(out, "mknet_connections_largest_share_ratio 1\n") {
			return errors.New("the metrics show no endpoint at its limit")
		}
		return errors.Join(l.names(attackers[0], "health"), l.names(attackers[1], "health"))
	})
}

// named waits until doctor names the attacker, and no neighbour.
func (l *lab) named(t *testing.T, attacker end, check string) {
	t.Helper()
	netlab.Eventually(t, 2*node.Patience, func() error { return l.names(attacker, check) })
}

func (l *lab) names(attacker end, check string) error {
	out, _ := netlab.Try(l.Daemon, "doctor", "--config", l.Config, "--check", check) // it exits with 1 if it finds something
	if !strings.Contains(out, attacker.ContainerID) || strings.Contains(out, "good-") {
		return fmt.Errorf("doctor --check %s says:\n%s", check, out)
	}
	return nil
}

func median[T cmp.Ordered](all []T) (none T) {
	if len(all) == 0 {
		return none
	}
	return slices.Sorted(slices.Values(all))[len(all)/2]
}

// Incomplete datagrams use up only the sender's share of the host's memory for them.
func TestFloodOfFragments(t *testing.T) { newLab(t).floodFragments(t) }

// The shares do not depend on pods or policies.
func TestFloodOfFragmentsWithoutPods(t *testing.T) {
	l := &lab{Node: node.NewDual(t)}
	l.attackers, l.neighbours = []end{l.child(t, "bad-child")}, []end{l.child(t, "good-child")}
	l.floodFragments(t)
}

// firstFragment returns a frame with the beginning of a datagram.
func (e end) firstFragment(f netlab.Family, id uint16) []byte {
	p := e.toInternet(f, 9, make([]byte, 1200))
	p.id, p.fragment = id, 1<<13
	return e.frame(p)
}

func (l *lab) floodFragments(t *testing.T) {
	t.Helper()
	l.resolver(t)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		for _, from := range l.attackers {
			t.Run(from.kind, func(t *testing.T) {
				var frames [][]byte
				for id := range uint16(20_000) { // the memory has room for 14,563
					frames = append(frames, from.firstFragment(f, id))
				}
				netlab.Eventually(t, 2*node.Patience, func() error {
					from.inject(t, frames...) // again, because the child's TUN drops most of them if mk-agent has to wait for a processor
					return l.names(from, "fragments")
				})
				for range 10 {
					for _, e := range l.neighbours {
						ask(t, f, e.Namespace, make([]byte, 60_000))
					}
				}
			})
		}
	})
}
