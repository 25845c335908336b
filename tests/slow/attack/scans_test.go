package attack

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// lan is a large network on the uplink, with more machines than an endpoint has places.
type lan struct {
	netlab.Family
	prefix netip.Prefix
	live   []string // servers
	far    string   // a server behind the router
}

// Halves of a lan.
const (
	liveHalf, silentHalf = 1, 2
)

// address returns an address of the network. In IPv6 all share one multicast group, so they are quick to add.
func (l lan) address(half byte, i int) netip.Addr {
	b, at := l.prefix.Addr().AsSlice(), map[bool]int{false: 1, true: 8}[l.prefix.Addr().Is6()]
	b[at], b[at+1], b[at+2] = b[at]|half, byte(i>>8), byte(i)
	a, _ := netip.AddrFromSlice(b)
	return a
}

// newLAN adds the route while mknetd runs. In IPv6 the uplink has it from the start.
func newLAN(t *testing.T, n *node.Node, f netlab.Family) lan {
	l := lan{Family: f, prefix: netip.MustParsePrefix(f.Pick("100.64.0.0/10", f.Uplink))}
	var batch strings.Builder
	for i := range 300 {
		a := l.address(liveHalf, i)
		fmt.Fprintf(&batch, "address add %s dev inet0 %s\n", a, f.Pick("", "nodad"))
		l.live = append(l.live, netlab.At(a.String(), 80))
	}
	far := f.Pick("203.0.113.7", "2001:db8:113::7")
	fmt.Fprintf(&batch, "address add %s dev inet0 %s\n", far, f.Pick("", "nodad"))
	l.far = netlab.At(far, 80)
	file := filepath.Join(t.TempDir(), "batch")
	netlab.Must(t, os.WriteFile(file, []byte(batch.String()), 0o600))
	n.Internet.Run(t, "ip", "-batch", file)
	netlab.ServeTCP(t, n.Internet, netlab.At(f.Say("0.0.0.0"), 80))
	if f == netlab.IPv4 {
		if table := netlab.Run(t, "nft", "list", "chains", "ip"); strings.Contains(table, "neighbours") {
			t.Errorf("a host on a /24 has rules against scans:\n%s", table)
		}
		netlab.Run(t, "ip", "route", "add", l.prefix.String(), "dev", netlab.UplinkName)
	}
	netlab.Eventually(t, node.Patience, func() error {
		_, err := netlab.Try("nft", "list", "chain", f.Pick("ip", "ip6"), "mknet", "neighbours")
		return err
	})
	return l
}

// scan sends one datagram to each address. It ignores errors, as a scanner does.
func scan(t *testing.T, w *node.Workload, count int, address func(i int) netip.Addr) {
	t.Helper()
	var err error
	w.Do(t, func() {
		for i := 0; i < count && err == nil; i++ {
			var c *net.UDPConn // one for each, because the host's queues would use up a socket's buffer
			if c, err = net.ListenUDP("udp", nil); err == nil {
				_, _ = c.WriteToUDPAddrPort([]byte("?"), netip.AddrPortFrom(address(i), 9))
				err = c.Close()
			}
		}
	})
	netlab.Must(t, err)
}

// unanswered returns how many addresses of the prefix the host is asking for.
func unanswered(t *testing.T, prefix string) int {
	t.Helper()
	return strings.Count(netlab.Run(t, "ip", "neigh", "show", "to", prefix, "nud", "incomplete"), "\n")
}

// The kernel's table has 1,024 places by default, for all namespaces. This machine may have more, so the
// test counts entries. `make kernels` has a table that can overflow.
func TestFloodOfNeighbours(t *testing.T) {
	n := node.NewDual(t)
	honest := n.BootWorkload(t, "veth", "good-pod", nil)
	var scanners []*node.Workload
	for _, kind := range node.Kinds() {
		scanners = append(scanners, n.BootWorkload(t, kind, "bad-"+kind, nil))
	}
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		l := newLAN(t, n, f)
		t.Cleanup(func() { netlab.Run(t, "ip", "neigh", "flush", "dev", netlab.UplinkName) })
		for i, w := range scanners {
			netlab.MustConnect(t, w.Namespace, l.live[0])
			l.scanUntilNamed(t, n, w, i)
			netlab.MustConnect(t, w.Namespace, l.live[0]) // it has answered before
			netlab.MustConnect(t, w.Namespace, l.far)
			netlab.MustPing(t, w.Namespace, f.Host)
		}
		for _, server := range l.live {
			if netlab.MustConnect(t, honest.Namespace, server); t.Failed() {
				return
			}
		}
		if found := fmt.Sprint(n.Doctor(t, "neighbours")); strings.Contains(found, "good-") {
			t.Errorf("an endpoint whose neighbours answer was limited: %s", found)
		}
		row(t, "floods: scans of the uplink's network in "+f.String(), "each", "at most half of the table; a pod reached 300 of 300 machines")
	})

	t.Run("a /24 has no limit", func(t *testing.T) {
		first := netip.MustParsePrefix(netlab.IPv4.Uplink).Addr().As4()
		scan(t, honest, 255, func(i int) netip.Addr { first[3] = byte(i); return netip.AddrFrom4(first) })
		if found := fmt.Sprint(n.Doctor(t, "neighbours")); strings.Contains(found, "good-") {
			t.Errorf("a scan of a small network was limited: %s", found)
		}
	})

	t.Run("link-local addresses", func(t *testing.T) {
		for _, w := range append(scanners, honest) {
			scanLinkLocal(t, w)
			netlab.MustPing(t, w.Namespace, netlab.IPv6.Host) // behind those packets
			for _, ns := range []*netlab.Namespace{nil, w.Sandbox} {
				// It hides the entries of a TUN, which the kernel frees as soon as it needs room.
				if list := ns.Run(t, "ip", "-6", "neigh"); strings.Contains(list, ":bad:") {
					t.Errorf("%s has made neighbours:\n%s", w.Endpoint.ContainerID, list)
				}
			}
		}
	})
}

// scanLinkLocal sends from the endpoint's own address. A child has a kernel of its own, so it can choose
// its routes. A pod uses the host's table.
func scanLinkLocal(t *testing.T, w *node.Workload) {
	t.Helper()
	link := strings.Fields(w.Run(t, "sh", "-c", "ip -6 route show default | grep -o 'dev .*'"))[1]
	if w.Endpoint.Mode.HasNIC() {
		w.Run(t, "ip", "route", "add", "fe80::bad:0/112", "via", "fe80::1", "dev", link)
	}
	own := w.AddrIn(netlab.IPv6)
	if w.Endpoint.Guest.IsClone() {
		own = node.SnapshotAddr6
	}
	var err error
	w.Do(t, func() {
		var c net.PacketConn
		if c, err = net.ListenPacket("udp6", netlab.At(own, 0)); err != nil {
			return
		}
		defer c.Close()
		var device *net.Interface
		device, err = net.InterfaceByName(link)
		for i := 0; i < 20 && err == nil; i++ {
			_, err = c.WriteTo([]byte("?"), &net.UDPAddr{IP: net.ParseIP(fmt.Sprint("fe80::bad:", i)), Port: 9, Zone: strconv.Itoa(device.Index)})
		}
	})
	netlab.Must(t, err)
}

// scanUntilNamed scans again and again, because a child's link drops packets if its pump has to wait.
func (l lan) scanUntilNamed(t *testing.T, n *node.Node, w *node.Workload, earlier int) {
	t.Helper()
	next, most := earlier<<13, 512
	if earlier == 0 {
		most = 256
	}
	netlab.Eventually(t, node.Patience, func() error {
		scan(t, w, 1200, func(int) netip.Addr { next++; return l.address(silentHalf, next) })
		if places := unanswered(t, l.prefix.String()); places > most {
			t.Fatalf("after the scan of %s, silent addresses have %d places, want at most %d", w.Endpoint.ContainerID, places, most)
		}
		for _, line := range n.Doctor(t, "neighbours") {
			if strings.Contains(line, w.Endpoint.ContainerID) && strings.Contains(line, l.Of(w.Endpoint)) {
				return nil
			}
		}
		return errors.New("doctor does not name " + w.Endpoint.ContainerID)
	})
}
