// Package fastpath tests the key fastPath by what the real peers of a flow see.
package fastpath

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

const (
	// leaseTime is the promise: so long after a change of the host, no packet may use an older verdict.
	leaseTime = 100 * time.Millisecond
	plainPort = 5000
	site      = "a.test"
)

// host is a dual-stack node whose internet listens on the ports of all kinds of flows.
type host struct {
	*sites.CDN
	on        bool
	listeners map[int]net.Listener
}

func newHost(t *testing.T, on bool) *host {
	h := &host{CDN: sites.New(t, fmt.Sprint("fastPath: ", on)), on: on, listeners: map[int]net.Listener{}}
	for _, port := range []int{plainPort, 443, 80} {
		h.listeners[port] = sites.Listen(t, h.Internet, port)
	}
	return h
}

// restart starts mknetd again, with or without the key.
func (h *host) restart(t *testing.T, on bool) {
	h.Stop(t)
	text, err := os.ReadFile(h.Config)
	netlab.Must(t, err)
	changed := strings.Replace(string(text), fmt.Sprint("fastPath: ", h.on), fmt.Sprint("fastPath: ", on), 1)
	netlab.Must(t, os.WriteFile(h.Config, []byte(changed), 0o600))
	h.on = on
	h.Start(t)
}

func far(f netlab.Family) string { return sites.Address(f, "far.") }

// boot starts a workload whose list allows the site, and the plain port of the far addresses.
func (h *host) boot(t *testing.T, kind string) *node.Workload {
	entries := []string{site, site + ":80", netlab.At(far(netlab.IPv4), plainPort), netlab.At(far(netlab.IPv6), plainPort)}
	return h.BootWorkload(t, kind, kind, node.Keys{"list": node.Keys{"entries": entries}})
}

// flow is a TCP connection through the host.
type flow struct {
	*host
	t            *testing.T
	w            *node.Workload
	family       netlab.Family
	inner, outer net.Conn // the ends in the workload and in the internet
	entry        string   // of the list that allows it, if it needs one
}

func (h *host) plain(t *testing.T, w *node.Workload, f netlab.Family) *flow {
	inner, outer := sites.Connect(t, w, far(f), h.listeners[plainPort])
	return &flow{h, t, w, f, inner, outer, netlab.At(far(f), plainPort)}
}

func (h *host) named(t *testing.T, w *node.Workload, f netlab.Family) *flow {
	sites.Resolve(t, w, site)
	inner, outer := sites.Connect(t, w, sites.Address(f, site), h.listeners[443])
	sites.Carry(t, inner, outer, sites.Hello(site))
	sites.Carry(t, outer, inner, sites.ServerHello)
	return &flow{h, t, w, f, inner, outer, site}
}

// published returns a flow that the internet has begun, and whose address and port DNAT has changed.
func (h *host) published(t *testing.T, pod *node.Workload, f netlab.Family) *flow {
	l := sites.Listen(t, pod.Namespace, plainPort)
	defer l.Close()
	group := fmt.Sprintf("{ingress: [{protocol: tcp, ports: [{port: %d}]}]}", plainPort)
	h.ApplyPolicy(t, node.Document("SecurityGroup", "in", group)+
		node.Document("Attachment", "in", "{securityGroupRefs: [{name: in}], endpoints: [{name: veth}]}"))
	target := netlab.At(pod.AddrIn(f), plainPort)
	defer rule(t, f, "-t nat", "PREROUTING -p tcp --dport 8080 -j DNAT --to-destination "+target)()
	outer := sites.Dial(t, &node.Workload{Namespace: h.Internet}, f.Host, 8080)
	inner, err := l.Accept()
	netlab.Must(t, err)
	t.Cleanup(func() { inner.Close() })
	netlab.Must(t, inner.SetDeadline(time.Now().Add(3*node.Patience)))
	return &flow{h, t, pod, f, inner, outer, ""}
}

// rule adds a rule as the operator would. The result removes it.
func rule(t *testing.T, f netlab.Family, table, text string) (remove func()) {
	command := f.Pick("iptables ", "ip6tables ") + table
	netlab.Shell(t, command+" -I "+text)
	remove = sync.OnceFunc(func() { netlab.Shell(t, command+" -D "+text) })
	t.Cleanup(remove)
	return remove
}

// routed returns how many packets the host stack has forwarded.
func routed(t *testing.T) int {
	four, err := os.ReadFile("/proc/net/snmp")
	netlab.Must(t, err)
	six, err := os.ReadFile("/proc/net/snmp6")
	netlab.Must(t, err)
	const forwDatagrams = 6
	n4, err4 := strconv.Atoi(strings.Fields(strings.Split(string(four), "\n")[1])[forwDatagrams])
	_, rest, _ := strings.Cut(string(six), "Ip6OutForwDatagrams")
	n6, err6 := strconv.Atoi(strings.Fields(rest)[0])
	netlab.Must(t, cmp.Or(err4, err6))
	return n4 + n6
}

// exchange sends a request and a reply.
func (f *flow) exchange() {
	f.t.Helper()
	sites.Carry(f.t, f.inner, f.outer, []byte("request"))
	sites.Carry(f.t, f.outer, f.inner, []byte("reply"))
}

// isFast reports whether most packets of both directions skip the host stack.
func (f *flow) isFast() bool {
	f.t.Helper()
	const exchanges = 20
	before := routed(f.t)
	for range exchanges {
		f.exchange()
	}
	return routed(f.t)-before < exchanges/2
}

// warm returns when the flow is on the path that the key asks for.
func (f *flow) warm() {
	f.t.Helper()
	if !f.on {
		f.staysOrdinary()
		return
	}
	netlab.Eventually(f.t, node.Patience, func() error {
		if !f.isFast() {
			return errors.New("the flow does not take the fast path")
		}
		return nil
	})
}

func (f *flow) staysOrdinary() {
	f.t.Helper()
	for range 5 {
		if f.isFast() {
			f.t.Fatal("the flow skips the host stack")
		}
	}
}

// busy keeps the leases of both directions alive while change runs, with dots.
func (f *flow) busy(change func()) {
	// If the change drops the dots, they fill a default buffer within a second, and the writer would never end.
	const bufferBytes = 16 << 20
	setOption(f.t, f.inner, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bufferBytes)
	setOption(f.t, f.outer, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bufferBytes)
	var done atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for !done.Load() {
			_, _ = f.inner.Write([]byte{'.'}) // the change may end the flow
			_, _ = f.outer.Write([]byte{'.'})
			time.Sleep(time.Millisecond)
		}
	})
	defer writer.Wait()
	defer done.Store(true)
	change()
}

// leaks sends a mark from one end, and reports whether the other end gets it.
func (f *flow) leaks(from, to net.Conn) bool {
	_, _ = from.Write([]byte{'!'}) // it fails after a reset
	netlab.Flush(f.t)
	for {
		data, err := netlab.Waiting(to)
		if bytes.ContainsRune(data, '!') {
			return true
		}
		if err != nil {
			return false
		}
	}
}

// drain reads all dots and marks, in both directions.
func (f *flow) drain() {
	f.t.Helper()
	for _, ends := range [][2]net.Conn{{f.inner, f.outer}, {f.outer, f.inner}} {
		_, err := ends[0].Write([]byte{'$'})
		for b := []byte{0}; err == nil && b[0] != '$'; {
			_, err = ends[1].Read(b)
		}
		netlab.Must(f.t, err)
	}
}

// abort ends a connection with a RST.
func abort(t *testing.T, c net.Conn) {
	netlab.Must(t, c.(*net.TCPConn).SetLinger(0))
	netlab.Must(t, c.Close())
}

// ending says how a reader's stream ends.
func ending(c net.Conn) string {
	_, err := io.Copy(io.Discard, c)
	switch {
	case err == nil:
		return "closed"
	case errors.Is(err, unix.ECONNRESET):
		return "reset"
	}
	return err.Error()
}

// lifetime returns the seconds that the host's conntrack will keep the flow.
func (f *flow) lifetime() uint32 {
	all, err := netlink.ConntrackTableList(netlink.ConntrackTable, map[netlab.Family]netlink.InetFamily{
		netlab.IPv4: unix.AF_INET,
		netlab.IPv6: unix.AF_INET6,
	}[f.family])
	netlab.Must(f.t, err)
	own, peer := f.outer.LocalAddr().(*net.TCPAddr).Port, f.outer.RemoteAddr().(*net.TCPAddr).Port
	for _, e := range all {
		for _, way := range []netlink.IPTuple{e.Forward, e.Reverse} {
			if int(way.SrcPort) == own && int(way.DstPort) == peer && way.Protocol == unix.IPPROTO_TCP {
				return e.TimeOut
			}
		}
	}
	return 0
}

// lastsForDays fails the test unless conntrack would keep the idle flow for more than a day.
func (f *flow) lastsForDays() {
	f.t.Helper()
	netlab.Eventually(f.t, node.Patience, func() error { // an ACK may be on its way
		if seconds := f.lifetime(); seconds < 24*3600 {
			return fmt.Errorf("conntrack forgets the idle flow in %d s", seconds)
		}
		return nil
	})
}

func setOption(t *testing.T, c net.Conn, level, name, value int) {
	raw, err := c.(*net.TCPConn).SyscallConn()
	netlab.Must(t, err)
	var failed error
	netlab.Must(t, raw.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), level, name, value) }))
	netlab.Must(t, failed)
}
