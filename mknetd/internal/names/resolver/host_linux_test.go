package resolver

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestPrivateAddresses(t *testing.T) {
	ns := netlab.New(t)
	ns.Run(t, "sh", "-ec", `ip link add v0 up type veth peer v1; ip link set v1 up; ip address add 192.0.2.1/24 dev v0
		ip route add blackhole 203.0.113.1; ip route add prohibit 203.0.113.2; ip route add unreachable 203.0.113.3
		ip address add 2001:db8:1::1/64 dev v0 nodad; ip route add blackhole 2001:db8:2::1`)
	var p *privacy
	var err error
	ns.Do(t, func() { p, err = newPrivacy(Settings{Pools: prefixes("198.51.100.0/24", "2001:db8:3::/64")}) })
	must(t, err)
	defer p.netlink.Close()
	for address, want := range map[string]bool{
		"10.1.2.3": true, "198.51.100.7": true, "192.0.2.1": true, "192.0.2.255": true,
		"192.0.2.2": false, "203.0.113.1": false, "203.0.113.2": false, "203.0.113.3": false, "203.0.113.4": false,
		"fd00::1": true, "2001:db8:1::1": true, "2001:db8:3::7": true, "2002:a00:1::1": true, "64:ff9b:1::cb00:7104": true,
		"64:ff9b::10.1.2.3": true, "64:ff9b::192.0.2.1": true, "2001:db8:1::2": true,
		"2001:db8:2::1": false, "2001:db8:4::1": false, "64:ff9b::203.0.113.4": false,
	} {
		if got, err := p.isPrivate(netip.MustParseAddr(address)); got != want || err != nil {
			t.Errorf("%s: private %t, %v; want %t", address, got, err, want)
		}
	}
}

func TestRoutesWithoutAGateway(t *testing.T) {
	ns := netlab.New(t)
	ns.Run(t, "sh", "-ec", `ip link add lan up type veth peer p0; ip link set p0 up; ip address add 2001:db8:1::1/128 dev lan nodad
		ip tuntap add vpn mode tun; ip link set vpn up; ip -6 route add default via fe80::1 dev lan metric 2000`)
	var p *privacy
	var err error
	ns.Do(t, func() { p, err = newPrivacy(Settings{}) })
	must(t, err)
	defer p.netlink.Close()
	for route, want := range map[string]bool{
		"::/0 dev vpn": false, "::/1 dev vpn": false, "2000::/3 dev vpn": false, "2001:db8::/32 dev vpn": false,
		"::/0 dev lan": false, "2000::/3 dev lan": false, "2001:db8:7::/64 via fe80::1 dev lan": false,
		"2001:db8:7::/64 nexthop via fe80::1 dev lan nexthop via fe80::2 dev lan": false,
		"2001:db8:7::/48 dev vpn": true, "2001:db8:7::7 dev vpn": true, "2001:db8:7::/64 dev lan": true, "2001:db8::/32 dev lan": true,
	} {
		ns.Run(t, "sh", "-c", "ip -6 route add "+route)
		if got, err := p.isPrivate(netip.MustParseAddr("2001:db8:7::7")); got != want || err != nil {
			t.Errorf("%s: private %t, %v; want %t", route, got, err, want)
		}
		ns.Run(t, "sh", "-c", "ip -6 route del "+route)
	}
	if got, err := p.isPrivate(netip.MustParseAddr("2001:db8:1::2")); !got || err != nil {
		t.Errorf("a neighbour behind the router: private %t, %v", got, err)
	}
}

func TestAddressesThatNeverOpen(t *testing.T) {
	s := Settings{Metadata: []netip.Addr{netip.MustParseAddr("203.0.113.254"), netip.MustParseAddr("2001:db8::254")}}
	for address, want := range map[string]bool{
		"127.0.0.1": true, "203.0.113.254": true, "2001:db8::254": true, "::": true, "::1": true, "ff02::1": true, "fe80::1": true,
		"::ffff:203.0.113.1": true, "100::1": true, "64:ff9b::203.0.113.254": true, "64:ff9b::127.0.0.1": true,
		"203.0.113.1": false, "2001:db8::1": false, "fd00::1": false, "64:ff9b::203.0.113.1": false, "64:ff9b:1::1": false,
	} {
		if got := s.neverOpens(netip.MustParseAddr(address)); got != want {
			t.Errorf("%s never opens: %t, want %t", address, got, want)
		}
	}
}

func TestSuccessorKeepsTheSockets(t *testing.T) {
	suite.Root(t)
	dir := t.TempDir()
	control := filepath.Join(dir, "c")
	start := func() (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		ready, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			ended <- Run(ctx, Config{Pins: dir, Control: control, Log: slog.New(slog.DiscardHandler), Ready: func() { close(ready) }})
		}()
		select {
		case <-ready:
		case err := <-ended:
			t.Fatal(err)
		}
		return func() { cancel(); must(t, <-ended) }
	}
	stopFirst, stopSecond := start(), start()
	stopFirst()
	if list, err := Problems(control); err != nil || len(list) > 0 || isGone(control) {
		t.Errorf("the successor replies %v, %v", list, err)
	}
	stopSecond()
	if _, err := os.Stat(control); err == nil || !isGone(control) {
		t.Error("the last resolver has left its socket")
	}
}
