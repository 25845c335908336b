package tunnel_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/kernel/tunnel/tunneltest"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

var here, there = tunneltest.Here, tunneltest.There

func routeDirectly(others []tunnel.Node) error {
	return tunnel.Apply(tunnel.PlanFor(tunnel.Topology{Others: others}))
}

func join(t *testing.T, other *netlab.Namespace) {
	t.Helper()
	err := tunneltest.Connect(here, []tunnel.Node{there})
	other.Do(t, func() { err = errors.Join(err, tunneltest.Connect(there, []tunnel.Node{here})) })
	if err != nil {
		t.Fatal(err)
	}
}

// sockets opens a socket with a pod's address on each node.
func sockets(t *testing.T, other *netlab.Namespace, f netlab.Family) (from, to *net.UDPConn) {
	t.Helper()
	other.Do(t, func() { to = tunneltest.Listen(t, f.Pick(tunneltest.PodThere, tunneltest.PodThere6)) })
	if from = tunneltest.Listen(t, f.Pick(tunneltest.PodHere, tunneltest.PodHere6)); t.Failed() {
		t.FailNow()
	}
	return from, to
}

// Each change of an address makes mknetd check its routes, so a check must change nothing.
func TestCheckChangesNoAddress(t *testing.T) {
	join(t, tunneltest.OtherNode(t))
	changes, done := make(chan netlink.AddrUpdate, 8), make(chan struct{})
	defer close(done)
	if err := netlink.AddrSubscribe(changes, done); err != nil {
		t.Fatal(err)
	}
	if err := tunneltest.Connect(here, []tunnel.Node{there}); err != nil {
		t.Fatal(err)
	}
	netlab.Run(t, "ip", "address", "add", "10.244.1.6", "dev", "lo")
	first := <-changes
	for first.LinkAddress.IP.IsLinkLocalUnicast() { // the kernel adds that of eth0 later
		first = <-changes
	}
	if first.LinkAddress.IP.String() != "10.244.1.6" {
		t.Errorf("the check has changed %s", first.LinkAddress.String())
	}
}

// Without its guard, the tunnel would take packets of everybody.
func TestNoTunnelWithoutGuard(t *testing.T) {
	tunneltest.OtherNode(t)
	c, err := nft.Table{Name: tunnel.GuardTable, Flags: nft.Owned}.Make() // so no other program can make it
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := tunneltest.Connect(here, []tunnel.Node{there}); err == nil {
		t.Error("there is no error")
	}
	if _, err := net.InterfaceByName(tunnel.Device); err == nil {
		t.Errorf("%s is there", tunnel.Device)
	}
}

func TestEverySizeOfPacketArrives(t *testing.T) {
	other := tunneltest.OtherNode(t)
	join(t, other)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { everySizeOfPacketArrives(t, other, f) })
}

func everySizeOfPacketArrives(t *testing.T, other *netlab.Namespace, f netlab.Family) {
	from, to := sockets(t, other, f)
	buffer := make([]byte, 4096)
	for size := range 3100 {
		packet := bytes.Repeat([]byte{byte(size)}, size)
		if _, err := from.WriteTo(packet, to.LocalAddr()); err != nil {
			t.Fatalf("send %d bytes: %v", size, err)
		}
		_ = to.SetReadDeadline(time.Now().Add(time.Minute))
		n, sender, err := to.ReadFrom(buffer)
		if err != nil || !bytes.Equal(buffer[:n], packet) || sender.String() != from.LocalAddr().String() {
			t.Fatalf("%d bytes from %s: got %d from %s: %v", size, from.LocalAddr(), n, sender, err)
		}
	}
}

// Updating the routes again, as after a restart, loses no packets.
func TestRepetitionLosesNoPacket(t *testing.T) {
	other := tunneltest.OtherNode(t)
	join(t, other)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { repetitionLosesNoPacket(t, other, f) })
}

func repetitionLosesNoPacket(t *testing.T, other *netlab.Namespace, f netlab.Family) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	made := make(chan error, 1)
	go func() {
		var err error
		for ctx.Err() == nil && err == nil {
			err = tunneltest.Connect(here, []tunnel.Node{there})
		}
		made <- err
	}()
	from, to := sockets(t, other, f)
	for i := range 2000 {
		if _, err := from.WriteTo([]byte{1}, to.LocalAddr()); err != nil {
			t.Fatal(err)
		}
		_ = to.SetReadDeadline(time.Now().Add(time.Minute))
		if _, _, err := to.ReadFrom(make([]byte, 1)); err != nil {
			t.Fatalf("packet %d: %v", i, err)
		}
	}
	cancel()
	if err := <-made; err != nil {
		t.Fatal(err)
	}
}

func TestNodeThatGoesLeavesNothing(t *testing.T) {
	other := tunneltest.OtherNode(t)
	join(t, other)
	show := func() string {
		return netlab.Run(t, "sh", "-c", "ip route show proto 110; ip -6 route show proto 110; ip neigh show dev "+tunnel.Device+"; bridge fdb show dev "+tunnel.Device)
	}
	if got := show(); strings.Count(got, "\n") != 4 {
		t.Fatalf("want a route and a neighbour for each family, and a forwarding entry, got:\n%s", got)
	}
	moved := tunneltest.MovedTo(there, "192.0.2.3")
	if err := tunneltest.Connect(here, []tunnel.Node{moved}); err != nil {
		t.Fatal(err)
	}
	if got := show(); strings.Count(got, "\n") != 4 || strings.Contains(got, "192.0.2.2") || strings.Contains(got, "fe80::c000:202") {
		t.Fatalf("after another address of the node:\n%s", got)
	}
	if err := tunneltest.Connect(here, nil); err != nil {
		t.Fatal(err)
	}
	if got := show(); got != "" {
		t.Errorf("left:\n%s", got)
	}
}

func TestDirectRoutesReplaceTheTunnel(t *testing.T) {
	other := tunneltest.OtherNode(t)
	join(t, other)
	far := tunneltest.NodeWith("198.51.100.9", "10.244.9.0/24", "2001:db8:9::9", "fd00:244:9::/64")
	netlab.Run(t, "ip", "route", "add", "2001:db8:9::/64", "via", there.IPv6.Addr.String())
	netlab.Run(t, "ip", "route", "add", "198.51.100.0/24", "via", "192.0.2.2")
	for range 2 {
		if err := routeDirectly([]tunnel.Node{there, far}); err != nil {
			t.Fatal(err)
		}
	}
	got := strings.TrimSpace(netlab.Run(t, "ip", "route", "show", "proto", "110"))
	if got != "10.244.2.0/24 via 192.0.2.2 dev eth0" {
		t.Errorf("routes to nodes:\n%s", got)
	}
	got = netlab.Run(t, "ip", "-6", "route", "show", "proto", "110")
	if !strings.HasPrefix(got, "fd00:244:2::/64 via 2001:db8:2::2 dev eth0") || strings.Contains(got, "\n") {
		t.Errorf("IPv6 routes to nodes:\n%s", got)
	}
	if _, err := net.InterfaceByName(tunnel.Device); err == nil {
		t.Errorf("%s is still there", tunnel.Device)
	}
	if tables := netlab.Run(t, "nft", "list", "tables"); strings.Contains(tables, tunnel.GuardTable) {
		t.Errorf("the guard is still there: %s", tables)
	}
	join(t, other) // and back
	netlab.MustPing(t, nil, tunneltest.PodThere6)
}

// Doctor's packets go from and to the first address of a range, which no link has without a tunnel.
func TestFirstAddressesReplyWithoutTunnel(t *testing.T) {
	other := tunneltest.OtherNode(t)
	connect := func(self, to tunnel.Node) {
		for range 2 {
			netlab.Must(t, errors.Join(tunnel.Reserve(self.Ranges(), nil), routeDirectly([]tunnel.Node{to})))
		}
	}
	connect(here, there)
	other.Do(t, func() { connect(there, here) })
	for i, own := range here.Ranges() {
		if silent, err := tunnel.SilentHosts(t.Context(), own.Addr(), []netip.Addr{there.Ranges()[i].Addr()}, 1500); err != nil || len(silent) > 0 {
			t.Errorf("no reply from %v: %v", silent, err)
		}
		if way, err := netlab.Try("ip", "route", "get", own.Addr().Next().String()); err == nil {
			t.Errorf("an unused address has a route: %s", way)
		}
	}
	netlab.Must(t, tunnel.Purge())
	if left := netlab.Run(t, "ip", "route", "show", "table", "all"); strings.Contains(left, "244:1::/") || strings.Contains(left, "110110") || strings.Contains(left, "proto 110") {
		t.Errorf("left:\n%s", left)
	}
}

// A tunnel without IPv6 has no guard for it, so it must take no such packet.
func TestTunnelFollowsIPv6(t *testing.T) {
	other := tunneltest.OtherNode(t)
	join(t, other)
	netlab.Must(t, tunneltest.Connect(tunnel.Node{Addresses: here.Addresses}, []tunnel.Node{{Addresses: there.Addresses}}))
	if left := netlab.Run(t, "sh", "-c", "nft list tables ip6; ip -6 route show proto 110; ip -6 address show dev "+tunnel.Device); left != "" {
		t.Errorf("left:\n%s", left)
	}
	netlab.MustPing(t, nil, tunneltest.PodThere)
	netlab.Contains(t, netlab.Run(t, "sysctl", "net.ipv6.conf."+tunnel.Device+".disable_ipv6"), "= 1")
	join(t, other)
	netlab.MustPing(t, nil, tunneltest.PodThere6)
	netlab.Contains(t, netlab.Run(t, "sysctl", "net.ipv6.conf."+tunnel.Device+".accept_ra"), "= 0")
}
