package firewall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// passes is how long to wait for allowed packets.
const passes = 20 * time.Second

// bothFlavours runs a test with each flavour in IPv4, and with nft in IPv6. They run one after
// the other, because they share the private host.
func bothFlavours(t *testing.T, f func(t *testing.T, flavour string)) {
	runIn(t, netlab.IPv4, "nft", f)
	runIn(t, netlab.IPv4, "legacy", f)
	runIn(t, netlab.IPv6, "nft", f)
}

// allFlavours adds legacy ip6tables, for tests of the rules that differ between the families.
func allFlavours(t *testing.T, f func(t *testing.T, flavour string)) {
	bothFlavours(t, f)
	runIn(t, netlab.IPv6, "legacy", f)
}

// family is that of the running test. Tests are written for IPv4, and the helpers translate.
var family = netlab.IPv4

func runIn(t *testing.T, in netlab.Family, flavour string, f func(t *testing.T, flavour string)) {
	family = in
	defer func() { family = netlab.IPv4 }()
	t.Run(in.String()+"/"+flavour, func(t *testing.T) {
		netlab.Clean(t)
		f(t, flavour)
	})
}

func ipv6() bool { return family == netlab.IPv6 }

// translated returns the settings with their counterparts in the family.
func translated(cfg Config) Config {
	if ipv6() {
		cfg.ChildPool6 = netip.MustParsePrefix(family.Say(cfg.ChildPool.String()))
		for _, a := range cfg.Metadata {
			cfg.Metadata = append(cfg.Metadata, family.Addr(a.String()))
		}
		for _, p := range cfg.Remote {
			cfg.Remote = append(cfg.Remote, netip.MustParsePrefix(family.Say(p.String())))
		}
	}
	return cfg
}

// veth is netlab.Veth. In IPv6 an endpoint's link needs no neighbour discovery, which the data
// path would answer.
func veth(t testing.TB, a, b netlab.End) {
	t.Helper()
	a.Addr, b.Addr = family.Say(a.Addr), family.Say(b.Addr)
	netlab.Veth(t, a, b)
	if ipv6() && (strings.HasPrefix(a.Link, "lxc") || b.Link == "mkhost0") {
		for _, end := range []netlab.End{a, b} {
			end.NS.Run(t, "ip", "link", "set", end.Link, "address", "02:00:00:00:00:01", "arp", "off")
		}
	}
}

func route(t testing.TB, ns *netlab.Namespace, r netlab.Route) {
	t.Helper()
	ns.AddRoute(t, netlab.Route{To: family.Say(r.To), Via: family.Say(r.Via), Link: r.Link, Src: family.Say(r.Src)})
}

// lab is a private host with an egress and the shared rules.
type lab struct {
	t        testing.TB
	fw       *Firewall
	flavour  string
	internet *netlab.Namespace
}

func newLab(t testing.TB, flavour string, change ...func(*Config)) *lab {
	t.Helper()
	cfg := Config{
		ChildPool: endpoint.DefaultPools.Child, TransitPool: endpoint.DefaultPools.Transit, ConnLimit: 4096,
		Metadata: []netip.Addr{netip.MustParseAddr(metadata), netip.MustParseAddr("168.63.129.16")},
	}
	for _, c := range change {
		c(&cfg)
	}
	fw, err := open(ctx(t), translated(cfg), family.Say("iptables-"+flavour))
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{t: t, fw: fw, flavour: flavour}
	t.Cleanup(func() {
		if _, err := fw.Purge(ctx(t)); err != nil {
			t.Error(err)
		}
	})
	if ipv6() { // without this, a new link is mute for a second
		netlab.Run(t, "sysctl", "-qw", "net.ipv6.conf.default.accept_dad=0", "net.ipv6.conf.all.forwarding=1", "net.ipv6.icmp.ratelimit=0")
	}
	l.internet = netlab.Uplink(t, 1400)
	if ipv6() {
		if err := netlab.AddUplink6(l.internet); err != nil {
			t.Fatal(err)
		}
	}
	family.Run(t, l.internet, "ip", "addr", "add", metadata+"/32", "dev", "lo")
	forward(t, netlab.UplinkName)
	// Without this, the kernel sends each peer only one ICMP error a second.
	netlab.Run(t, "sysctl", "-qw", "net.ipv4.icmp_ratelimit=0")
	l.share()
	return l
}

const metadata = "169.254.169.254"

// share repairs the shared rules and returns their faults.
func (l *lab) share() []endpoint.Fault {
	l.t.Helper()
	was, err := l.fw.EnsureShared(ctx(l.t), Uplinks{Egress: []string{netlab.UplinkName}})
	if err != nil {
		l.t.Fatal(err)
	}
	return was
}

// ctx never ends, because the cleanup runs after the end of t.Context().
func ctx(testing.TB) context.Context { return context.Background() }

var host *netlab.Namespace // nil: the private host

func forward(t testing.TB, link string) {
	t.Helper()
	netlab.Run(t, "sysctl", "-qw", "net.ipv4.conf."+link+".forwarding=1", "net.ipv4.conf."+link+".rp_filter=0")
}

// workload is an endpoint with its namespace. For a child, the namespace also plays the
// child: its lo has the child's address.
type workload struct {
	*netlab.Namespace
	ep endpoint.Endpoint
}

func testEndpoint(g endpoint.Generation, slot uint32) endpoint.Endpoint {
	a := endpoint.DefaultPools.At(slot)
	var ip6 endpoint.IP
	if ipv6() {
		ip6.Address = family.Addr(a.Child.String())
	}
	return endpoint.Endpoint{
		Generation: g, IPv6: ip6, Mode: endpoint.Multikernel, Address: a.Child, TransitHost: a.TransitHost, TransitPeer: a.TransitPeer,
		HostLink: g.HostLink(), HostAccess: endpoint.Deny, PodAccess: endpoint.Deny,
	}
}

func (l *lab) child(slot uint32, change ...func(*endpoint.Endpoint)) *workload {
	t := l.t
	t.Helper()
	ep := testEndpoint(endpoint.NewGeneration(), slot)
	for _, c := range change {
		c(&ep)
	}
	for i, s := range ep.DNS.Nameservers {
		ep.DNS.Nameservers[i] = family.Say(s)
	}
	c := &workload{netlab.New(t), ep}
	veth(t, netlab.End{Link: ep.HostLink, Addr: ep.TransitHost.String() + "/30"},
		netlab.End{NS: c.Namespace, Link: "mkhost0", Addr: ep.TransitPeer.String() + "/30"})
	l.join(ep)
	family.Run(t, c.Namespace, "ip", "addr", "add", ep.Address.String()+"/32", "dev", "lo")
	route(t, c.Namespace, netlab.Route{To: "0.0.0.0/0", Via: ep.TransitHost.String(), Link: "mkhost0", Src: ep.Address.String()})
	route(t, host, netlab.Route{To: ep.Address.String() + "/32", Via: ep.TransitPeer.String(), Link: ep.HostLink, Src: netlab.HostAddr})
	t.Cleanup(func() {
		if err := l.fw.Remove(ctx(t), ep.Generation); err != nil {
			t.Error(err)
		}
	})
	l.add(ep)
	return c
}

// pod makes a pod with the address 10.8.8.n.
func (l *lab) pod(n int, change ...func(*endpoint.Endpoint)) *workload {
	t := l.t
	t.Helper()
	ep := endpoint.Endpoint{
		Generation: endpoint.NewGeneration(), Mode: endpoint.Veth, Address: netip.AddrFrom4([4]byte{10, 8, 8, byte(n)}),
		HostLink: "lxc" + strconv.Itoa(n), HostAccess: endpoint.Allow, PodAccess: endpoint.Allow, IPMasq: true,
	}
	for _, c := range change {
		c(&ep)
	}
	p := &workload{netlab.New(t), ep}
	veth(t, netlab.End{Link: ep.HostLink, Addr: "10.8.9.1/32"}, netlab.End{NS: p.Namespace, Link: "eth0", Addr: ep.Address.String() + "/32"})
	l.join(ep)
	family.Run(t, p.Namespace, "ip", "route", "add", "10.8.9.1", "dev", "eth0")
	family.Run(t, p.Namespace, "ip", "route", "add", "default", "via", "10.8.9.1")
	family.Run(t, host, "ip", "route", "add", ep.Address.String()+"/32", "dev", ep.HostLink)
	return p
}

// join sets the device group of the endpoint's link.
func (l *lab) join(ep endpoint.Endpoint) {
	l.t.Helper()
	family.Run(l.t, host, "ip", "link", "set", ep.HostLink, "group", strconv.FormatUint(uint64(ep.LinkGroup()), 10))
	forward(l.t, ep.HostLink)
}

func (l *lab) add(ep endpoint.Endpoint) {
	l.t.Helper()
	if err := l.fw.Add(ctx(l.t), ep); err != nil {
		l.t.Fatal(err)
	}
}

// faults returns the result of CHECK, one line each.
func (l *lab) faults(eps ...endpoint.Endpoint) []string {
	l.t.Helper()
	all, err := l.fw.CheckShared(ctx(l.t))
	if err != nil {
		l.t.Fatal(err)
	}
	found, err := l.fw.Check(ctx(l.t), eps...)
	if err != nil {
		l.t.Fatal(err)
	}
	for _, f := range found {
		all = append(all, f...)
	}
	var lines []string
	for _, f := range all {
		lines = append(lines, f.String())
	}
	return lines
}

// ipt runs iptables of the lab's flavour.
func (l *lab) ipt(args ...string) string {
	l.t.Helper()
	return family.Run(l.t, host, "iptables-"+l.flavour, append([]string{"-w", "20"}, args...)...)
}

// server answers TCP connections and UDP packets with the client's address, and
// remembers it.
type server struct {
	mu   sync.Mutex
	seen []string
}

func (s *server) note(a net.Addr) string {
	host, _, _ := net.SplitHostPort(a.String())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = append(s.seen, host)
	return host
}

func (s *server) peers() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]string(nil), s.seen...)
}

// serve listens with both protocols in ns (nil: the host) until the test ends.
func serve(t testing.TB, ns *netlab.Namespace, addr string) *server {
	t.Helper()
	s := &server{}
	var (
		tcp net.Listener
		udp net.PacketConn
	)
	within(t, ns, func() {
		var err error
		if tcp, err = net.Listen(family.Say("tcp4"), family.Say(addr)); err != nil {
			t.Error(err)
		}
		if udp, err = net.ListenPacket(family.Say("udp4"), family.Say(addr)); err != nil {
			t.Error(err)
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := tcp.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				_ = c.SetDeadline(time.Now().Add(60 * time.Second))
				fmt.Fprint(c, s.note(c.RemoteAddr()))
				_ = c.(*net.TCPConn).CloseWrite()
				_, _ = io.Copy(io.Discard, c) // until the client closes it
			})
		}
	})
	netlab.Serve(t, udp.(*net.UDPConn), func(fd int) error {
		_, from, err := syscall.Recvfrom(fd, make([]byte, 64), 0)
		var peer net.UDPAddr
		switch from := from.(type) {
		case *syscall.SockaddrInet4:
			peer.IP = from.Addr[:]
		case *syscall.SockaddrInet6:
			peer.IP = from.Addr[:]
		default:
			return err
		}
		_ = syscall.Sendto(fd, []byte(s.note(&peer)), 0, from) // the client notices a loss
		return nil
	})
	t.Cleanup(func() { _, _ = tcp.Close(), udp.Close(); wg.Wait() })
	return s
}

func within(t testing.TB, ns *netlab.Namespace, f func()) {
	t.Helper()
	if ns == nil {
		f()
		return
	}
	ns.Do(t, f)
}

// dial connects from ns (nil: the host).
func dial(t testing.TB, ns *netlab.Namespace, network, from, to string, limit time.Duration) (net.Conn, error) {
	t.Helper()
	d := net.Dialer{Timeout: limit}
	if from != "" {
		ip := net.ParseIP(family.Say(from))
		if network == "tcp4" {
			d.LocalAddr = &net.TCPAddr{IP: ip}
		} else {
			d.LocalAddr = &net.UDPAddr{IP: ip}
		}
	}
	var (
		c   net.Conn
		err error
	)
	within(t, ns, func() { c, err = d.Dial(family.Say(network), family.Say(to)) })
	return c, err
}

// ask returns the address that the server sees.
func ask(t testing.TB, ns *netlab.Namespace, network, from, to string, limit time.Duration) (string, error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	c, err := dial(t, ns, network, from, to, limit)
	if err != nil {
		return "", err
	}
	defer c.Close()
	buf := make([]byte, 64)
	for {
		if network == "udp4" {
			if _, err := c.Write([]byte("?")); err != nil {
				return "", err
			}
		}
		step := deadline
		if network == "udp4" && time.Until(deadline) > time.Second {
			step = time.Now().Add(time.Second) // a datagram may be lost, so send again
		}
		_ = c.SetReadDeadline(step)
		n, err := c.Read(buf)
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() && time.Now().Before(deadline) {
			continue
		}
		return string(buf[:n]), err
	}
}

func mustReach(t testing.TB, ns *netlab.Namespace, network, to, seenAs string) {
	t.Helper()
	got, err := ask(t, ns, network, "", to, passes)
	if err != nil || got != family.Say(seenAs) {
		t.Errorf("%s to %s: got %q, %v, want to be seen as %s", network, to, got, err, seenAs)
	}
}

// attempt sends one packet. It returns nil if that is answered, else a refusal or netlab.ErrDropped.
func attempt(t testing.TB, ns *netlab.Namespace, network, from, to string) error {
	t.Helper()
	if network == "tcp4" {
		source, _ := netip.ParseAddr(family.Say(from)) // may be empty
		return netlab.ProbeTCP(ns, source, family.Say(to))
	}
	c, err := dial(t, ns, network, from, to, passes)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err = c.Write([]byte("?")); err == nil {
		_, err = netlab.Arrived(t, c)
	}
	return err
}

func mustNotReach(t testing.TB, ns *netlab.Namespace, network, to string) error {
	t.Helper()
	err := attempt(t, ns, network, "", to)
	if err == nil {
		t.Errorf("%s to %s: was answered, want nothing", network, to)
	}
	return err
}

func addrPort(a netip.Addr, port int) string {
	return netip.AddrPortFrom(a, uint16(port)).String()
}
