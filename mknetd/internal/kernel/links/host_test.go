package links

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/internal/linux/netns"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestOwned(t *testing.T) {
	b := newBench(t)
	ep := record(t, endpoint.NewGeneration(), 0, "eth0")
	b.build(t, ep)
	g := endpoint.NewGeneration()
	made, err := netns.Make(g)
	if err != nil {
		t.Fatal(err)
	}
	made.Close()
	netlab.Run(t, "ip", "link", "add", "mkvpn0", "type", "veth", "peer", "name", "mkvpn1")
	defer netlab.Run(t, "ip", "link", "del", "mkvpn0")
	got, err := b.Owned()
	want := []Owned{{KindVeth, ep.HostLink, ep.Generation}, {KindNetns, g.String(), g}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("Owned() = %v, %v, want %v", got, err, want)
	}
	stranger := Owned{KindVeth, "mkvpn0", g}
	for _, o := range append(got, stranger) {
		for range 2 {
			if err := b.RemoveOwned(t.Context(), o); err != nil {
				t.Error(err)
			}
		}
	}
	netlab.Run(t, "ip", "link", "show", "mkvpn0")
	if got, err := b.Owned(); err != nil || len(got) != 0 {
		t.Errorf("Owned() after removal = %v, %v", got, err)
	}
}

func TestUplink(t *testing.T) {
	netlab.Clean(t)
	h := New()
	if _, err := h.Uplink(""); !errors.Is(err, ErrNoUplink) {
		t.Errorf("Uplink without a default route = %v, want %v", err, ErrNoUplink)
	}
	if _, err := h.Uplink("up0"); !errors.Is(err, ErrNoUplink) {
		t.Errorf("Uplink of a missing interface = %v, want %v", err, ErrNoUplink)
	}
	netlab.Uplink(t, 1400)
	hostAddr := netip.MustParseAddr(netlab.HostAddr)
	for _, name := range []string{"", "up0"} {
		e, err := h.Uplink(name)
		if err != nil || e.Name != "up0" || e.Addr != hostAddr || e.MTUBytes != 1400 || e.Index == 0 {
			t.Errorf("Uplink(%q) = %+v, %v", name, e, err)
		}
	}
	// The route with the best metric wins, unless its interface is down. Its source
	// address is used.
	netlab.Run(t, "ip", "link", "add", "up1", "mtu", "1300", "type", "veth", "peer", "name", "up1p")
	defer netlab.Run(t, "ip", "link", "del", "up1")
	netlab.Run(t, "ip", "addr", "add", "192.0.2.10/24", "dev", "up1")
	netlab.Run(t, "ip", "addr", "add", "192.0.2.11/24", "dev", "up1")
	netlab.Run(t, "ip", "route", "del", "default")
	netlab.Run(t, "ip", "route", "add", "default", "via", netlab.InternetAddr, "dev", "up0", "metric", "100")
	netlab.Run(t, "ip", "link", "set", "up1p", "up")
	netlab.Run(t, "ip", "link", "set", "up1", "up")
	netlab.Run(t, "ip", "route", "add", "default", "via", "192.0.2.1", "dev", "up1", "metric", "50", "src", "192.0.2.11")
	source := netip.MustParseAddr("192.0.2.11")
	if e, err := h.Uplink(""); err != nil || e.Name != "up1" || e.Addr != source || e.MTUBytes != 1300 {
		t.Errorf("Uplink with two defaults = %+v, %v, want up1 with 192.0.2.11", e, err)
	}
	netlab.Run(t, "ip", "route", "add", "default", "metric", "10", "nexthop", "via", netlab.InternetAddr, "dev", "up0", "nexthop", "via", "192.0.2.1", "dev", "up1")
	if e, err := h.Uplink(""); err != nil || !slices.Equal(e.Names(), []string{"up0", "up1"}) {
		t.Errorf("Uplink with a route of two hops = %+v, %v, want up0 and up1", e, err)
	}
	for _, mode := range []string{"tun", "tap"} { // a VPN, and a link of a virtual machine
		netlab.Run(t, "ip", "tuntap", "add", mode+"0", "mode", mode)
		defer netlab.Run(t, "ip", "tuntap", "del", mode+"0", "mode", mode)
		netlab.Run(t, "ip", "link", "set", mode+"0", "up")
	}
	if e, err := h.Uplink(""); err != nil || !slices.Equal(e.Names(), []string{"up0", "up1", "tun0"}) {
		t.Errorf("Uplink beside a VPN = %+v, %v, want up0, up1 and tun0", e, err)
	}
	netlab.Run(t, "ip", "link", "set", "up1", "down")
	if e, err := h.Uplink(""); err != nil || e.Name != "up0" {
		t.Errorf("Uplink with the better one down = %+v, %v, want up0", e, err)
	}
	netlab.Run(t, "ip", "route", "add", "unreachable", "default", "metric", "1")
	if e, err := h.Uplink(""); err != nil || e.Name != "up0" {
		t.Errorf("Uplink beside an unreachable default = %+v, %v, want up0", e, err)
	}
	netlab.Run(t, "ip", "route", "del", "unreachable", "default", "metric", "1")
	netlab.Run(t, "ip", "route", "flush", "exact", "0.0.0.0/0")
	netlab.Run(t, "ip", "route", "add", "10.0.0.0/8", "via", netlab.InternetAddr)
	if e, err := h.Uplink(""); err != nil || e.Name != "up0" {
		t.Errorf("Uplink without a default route = %+v, %v, want up0", e, err)
	}
}

// watch runs Watch until the test ends, and drops the first report.
func watch(t *testing.T, h *Host, own func(endpoint.Generation), broken func(error)) <-chan struct{} {
	return watchFamilies(t, h, onlyIPv4, own, broken)
}

func onlyIPv4() bool { return false }

func watchFamilies(
	t *testing.T, h *Host, usesIPv6 func() bool, own func(endpoint.Generation), broken func(error),
) <-chan struct{} {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	changed, ended := make(chan struct{}, 100), make(chan struct{})
	go func() {
		defer close(ended)
		h.Watch(ctx, usesIPv6, func() { changed <- struct{}{} }, own, broken)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	reported(t, changed, "the subscription")
	return changed
}

func reported(t *testing.T, changed <-chan struct{}, what string) {
	t.Helper()
	select {
	case <-changed:
	case <-time.After(30 * time.Second):
		t.Fatalf("no report of %s", what)
	}
}

func TestWatch(t *testing.T) {
	b := newBench(t)
	losers := make(chan endpoint.Generation, 100)
	changed := watch(t, b.Host, func(gen endpoint.Generation) { losers <- gen }, func(err error) { t.Errorf("the watch broke: %v", err) })
	// ADDs and DELs cause no report.
	for range 3 {
		ep := record(t, endpoint.NewGeneration(), 0, "eth0")
		for _, o := range b.all(ep) {
			if err := o.Ensure(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		b.tearDown(t, ep)
	}
	ep := record(t, endpoint.NewGeneration(), 0, "eth0")
	for _, o := range b.all(ep) {
		if err := o.Ensure(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	select {
	case <-changed:
		t.Error("an endpoint was reported as a change of the host")
	case <-time.After(watchSettle + time.Second):
	}
	for len(losers) > 0 {
		if <-losers == ep.Generation {
			t.Error("a step of an ADD was reported as a loss")
		}
	}
	for _, command := range [][]string{
		{"ip", "route", "flush", "dev", ep.HostLink}, {"ip", "addr", "flush", "dev", ep.HostLink}, {"ip", "link", "set", ep.HostLink, "down"},
	} {
		for len(losers) > 0 {
			<-losers
		}
		netlab.Run(t, command[0], command[1:]...)
		select {
		case gen := <-losers:
			if gen != ep.Generation {
				t.Errorf("%v is reported of endpoint %s, want %s", command, gen, ep.Generation)
			}
		case <-time.After(30 * time.Second):
			t.Errorf("no report of %v", command)
		}
	}
	b.tearDown(t, ep)
	for _, tt := range [][]string{
		{"ip", "link", "set", "up0", "mtu", "1390"},
		{"ip", "addr", "add", "192.0.2.7/32", "dev", "up0"},
		{"ip", "route", "add", "198.18.0.0/24", "via", "198.51.100.2"},
		{"ip", "route", "del", "default"},
	} {
		netlab.Run(t, tt[0], tt[1:]...)
		reported(t, changed, strings.Join(tt, " "))
	}
}

// After a failed subscription Watch continues, and reports the changes in between.
func TestWatchGoesOn(t *testing.T) {
	b := newBench(t)
	broken := make(chan error, 10)
	restore := netlab.Exhaust(t, 0)
	go func() {
		if <-broken != nil {
			restore()
		}
	}()
	changed := watch(t, b.Host, func(endpoint.Generation) {}, func(err error) { broken <- err })
	netlab.Run(t, "ip", "addr", "add", "192.0.2.7/32", "dev", "up0")
	reported(t, changed, "an address")
}

func TestOverlaps(t *testing.T) {
	b := newBench(t)
	ep := record(t, endpoint.NewGeneration(), 0, "eth0")
	pools := []Range{{Name: "child pool", Prefix: endpoint.DefaultPools.Child}, {Name: "transit pool", Prefix: endpoint.DefaultPools.Transit}}
	check := func(name string, want ...string) {
		t.Helper()
		overlaps, err := b.Overlaps(pools)
		got := make([]string, len(overlaps))
		for i, o := range overlaps {
			line := o.String()
			rest, found := strings.CutSuffix(line, " (10.64.0.0/16 is free)")
			if got[i] = rest; !found {
				t.Errorf("%s: %q names no free range", name, line)
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: Overlaps = %q, %v, want %q", name, got, err, want)
		}
	}
	check("an empty host")
	if err := b.Conflict(ep, pools); err != nil {
		t.Errorf("Conflict on an empty host = %v", err)
	}
	b.build(t, ep)
	check("our own endpoint")
	if err := b.Conflict(ep, pools); err != nil {
		t.Errorf("Conflict with itself = %v", err)
	}
	next := record(t, endpoint.NewGeneration(), 1, "eth0")
	netlab.Run(t, "ip", "route", "add", "0.0.0.0/1", "via", netlab.InternetAddr)
	netlab.Run(t, "ip", "route", "add", "128.0.0.0/1", "via", netlab.InternetAddr)
	check("the two halves of a VPN")

	netlab.Run(t, "ip", "route", "add", "172.16.0.0/12", "via", netlab.InternetAddr)
	check("a wider route")
	if err := b.Conflict(next, pools); err != nil {
		t.Errorf("Conflict under a wider route = %v", err)
	}
	netlab.Run(t, "ip", "route", "add", "172.30.0.0/24", "via", netlab.InternetAddr)
	check("a narrower route", "child pool 172.30.0.0/16 overlaps route 172.30.0.0/24 via 198.51.100.1 dev up0")
	if err := b.Conflict(next, pools); !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), "172.30.0.0/24 via 198.51.100.1 dev up0") {
		t.Errorf("Conflict under a narrower route = %v", err)
	}
	netlab.Run(t, "ip", "route", "del", "172.30.0.0/24")
	netlab.Run(t, "ip", "route", "del", "172.16.0.0/12")

	netlab.Run(t, "ip", "route", "add", "172.30.7.0/24", "dev", "up0", "table", "52")
	check("another table", "child pool 172.30.0.0/16 overlaps route 172.30.7.0/24 dev up0 table 52")
	netlab.Run(t, "ip", "route", "flush", "table", "52")

	netlab.Run(t, "ip", "route", "add", "blackhole", "198.19.100.0/24")
	check("a blackhole", "transit pool 198.19.0.0/16 overlaps route blackhole 198.19.100.0/24")
	netlab.Run(t, "ip", "route", "del", "blackhole", "198.19.100.0/24")

	netlab.Run(t, "ip", "addr", "add", "172.30.9.1/24", "dev", "up0")
	check("an address", "child pool 172.30.0.0/16 overlaps address 172.30.9.1/24 of up0")
	netlab.Run(t, "ip", "addr", "del", "172.30.9.1/24", "dev", "up0")
	netlab.Run(t, "ip", "addr", "add", "172.30.9.1/12", "dev", "up0")
	check("an address of a wider network", "child pool 172.30.0.0/16 overlaps address 172.30.9.1/12 of up0")
	netlab.Run(t, "ip", "addr", "del", "172.30.9.1/12", "dev", "up0")

	netlab.Run(t, "ip", "link", "add", "mkvpn0", "type", "veth", "peer", "name", "mkvpn1")
	defer netlab.Run(t, "ip", "link", "del", "mkvpn0")
	netlab.Run(t, "ip", "addr", "add", "198.19.9.1/24", "dev", "mkvpn0")
	check("a foreign mkv link", "transit pool 198.19.0.0/16 overlaps address 198.19.9.1/24 of mkvpn0")
}

// An endpoint that is just being made or deleted does not count as foreign.
func TestOverlapsOfEndpointsUnderWay(t *testing.T) {
	b := newBench(t)
	pools := []Range{{Name: "child pool", Prefix: endpoint.DefaultPools.Child}}
	done := make(chan error, 1)
	go func() {
		var err error
		for slot := range uint32(10) {
			err = errors.Join(err, cycle(t, b.Host, slot))
		}
		done <- err
	}()
	for {
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
			return
		default:
			if got, err := b.Overlaps(pools); err != nil || len(got) > 0 {
				t.Errorf("Overlaps = %q, %v, want none", got, err)
			}
		}
	}
}
