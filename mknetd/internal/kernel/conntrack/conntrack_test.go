package conntrack

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/ti-mo/conntrack"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

var (
	child   = netip.MustParseAddr("172.30.0.2")
	sibling = netip.MustParseAddr("172.30.0.6")
	third   = netip.MustParseAddr("172.30.0.22") // the same leading digits as the child
	server  = netip.MustParseAddr("198.51.100.1")
	primary = netip.MustParseAddr("198.51.100.10")
)

// entry adds an answered flow to the table of the private host.
func entry(t *testing.T, orig, reply conntrack.Tuple) {
	t.Helper()
	create(t, orig, reply, conntrack.StatusSeenReply)
}

func create(t *testing.T, orig, reply conntrack.Tuple, status conntrack.Status) {
	t.Helper()
	add(t, conntrack.Flow{TupleOrig: orig, TupleReply: reply, Status: status})
}

func add(t *testing.T, f conntrack.Flow) {
	t.Helper()
	c, err := conntrack.Dial(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	f.Timeout, f.Status = 600, f.Status|conntrack.StatusConfirmed
	if err := c.Create(f); err != nil {
		t.Fatalf("create %s: %v", f.TupleOrig, err)
	}
}

func tuple(src netip.Addr, sport uint16, dst netip.Addr, dport uint16) conntrack.Tuple {
	return conntrack.Tuple{
		IP:    conntrack.IPTuple{SourceAddress: src, DestinationAddress: dst},
		Proto: conntrack.ProtoTuple{Protocol: 17, SourcePort: sport, DestinationPort: dport},
	}
}

// fill adds two masqueraded flows of the child, one published to it, one from the host,
// and one each of two other children.
func fill(t *testing.T) {
	t.Helper()
	for i := range uint16(2) {
		entry(t, tuple(child, 1000+i, server, 53), tuple(server, 53, primary, 2000+i))
	}
	entry(t, tuple(server, 3000, primary, 80), tuple(child, 8080, server, 3000))
	entry(t, tuple(primary, 3001, child, 80), tuple(child, 80, primary, 3001))
	entry(t, tuple(sibling, 1000, server, 53), tuple(server, 53, primary, 2100))
	entry(t, tuple(third, 1000, server, 53), tuple(server, 53, primary, 2101))
	t.Cleanup(func() {
		for _, a := range []netip.Addr{child, sibling, third} {
			if err := Flush(context.Background(), a); err != nil {
				t.Error(err)
			}
		}
	})
}

func want(t *testing.T, counts map[netip.Addr]int) {
	t.Helper()
	c, err := conntrack.Dial(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	all, err := c.Dump(nil)
	if err != nil {
		t.Fatal(err)
	}
	for a, n := range counts {
		got := 0
		for _, f := range all {
			if f.TupleOrig.IP.SourceAddress == a || f.TupleReply.IP.SourceAddress == a {
				got++
			}
		}
		if got != n {
			t.Errorf("entries of %s: got %d, want %d", a, got, n)
		}
	}
}

func TestFlushTakesBothDirectionsOfOneAddress(t *testing.T) {
	for name, flush := range map[string]func(netip.Addr, ...[]at) error{
		"by filter": func(a netip.Addr, lists ...[]at) error {
			return errors.Join(flushByFilter(a, lists[0]), flushByFilter(a, lists[1]))
		},
		"by dump": func(a netip.Addr, lists ...[]at) error { return flushByDump(t.Context(), a, lists...) },
	} {
		for _, c := range []struct {
			name  string
			lists [][]at
			left  int
		}{
			{"all", [][]at{{opened}, {answers}}, 0},
			{"without NAT", [][]at{{opened, answeredTo}, {answers, openedTo}}, 3},
		} {
			t.Run(name+", "+c.name, func(t *testing.T) {
				netlab.Clean(t)
				fill(t)
				want(t, map[netip.Addr]int{child: 4, sibling: 1, third: 1})
				for range 2 {
					if err := flush(child, c.lists...); err != nil {
						t.Fatal(err)
					}
					want(t, map[netip.Addr]int{child: c.left, sibling: 1, third: 1})
				}
			})
		}
	}
}

func TestFlushUnansweredSparesOthers(t *testing.T) {
	netlab.Clean(t)
	fill(t)
	create(t, tuple(child, 5, server, 53), tuple(server, 53, child, 5), 0)
	create(t, tuple(child, 6, server, 53), tuple(server, 53, child, 6), conntrack.StatusSeenReply)
	create(t, tuple(child, 7, server, 53), tuple(server, 53, primary, 7), 0)
	create(t, tuple(sibling, 8, server, 53), tuple(server, 53, sibling, 8), 0)
	if err := FlushUnanswered(t.Context(), map[netip.Addr]bool{child: true, third: true}); err != nil {
		t.Fatal(err)
	}
	got, err := Count()
	if want := (map[netip.Addr]int{child: 4, sibling: 2, third: 1, server: 1, primary: 1}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestCountHasOpenersOnly(t *testing.T) {
	netlab.Clean(t)
	fill(t)
	add(t, conntrack.Flow{TupleOrig: tuple(child, 9, server, 53), TupleReply: tuple(primary, 553, child, 9), Zone: 28011})
	got, err := Count()
	if want := (map[netip.Addr]int{child: 2, sibling: 1, third: 1, server: 1, primary: 1}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

// A client that never stops sending keeps an old entry alive. Without the flush, its
// packets would go to the old address.
func TestStaleTranslationEnds(t *testing.T) {
	// The kernel keeps this table after its first use.
	netlab.Run(t, "iptables-legacy", "-t", "nat", "-S")
	netlab.Clean(t)
	client := netlab.New(t)
	netlab.Run(t, "ip", "link", "add", "c0", "type", "veth", "peer", "name", "eth0", "netns", client.Name)
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "c0") })
	netlab.Run(t, "ip", "addr", "add", "10.1.1.1/24", "dev", "c0")
	netlab.Run(t, "ip", "link", "set", "c0", "up")
	client.Run(t, "ip", "addr", "add", "10.1.1.2/24", "dev", "eth0")
	client.Run(t, "ip", "link", "set", "eth0", "up")
	old, fresh := netip.MustParseAddr("10.1.2.1"), netip.MustParseAddr("10.1.2.2")
	for _, a := range []netip.Addr{old, fresh} {
		netlab.Run(t, "ip", "addr", "add", a.String()+"/32", "dev", "lo")
		t.Cleanup(func() { netlab.Run(t, "ip", "addr", "del", a.String()+"/32", "dev", "lo") })
	}
	publish := func(op string, to netip.Addr) {
		netlab.Run(t, "iptables-legacy", "-w", "20", "-t", "nat", op, "PREROUTING", "-i", "c0", "-p", "udp", "--dport", "99", "-j", "DNAT", "--to-destination", to.String())
	}

	received := make(chan netip.Addr, 1024)
	for _, a := range []netip.Addr{old, fresh} {
		l, err := net.ListenPacket("udp4", netip.AddrPortFrom(a, 99).String())
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		t.Cleanup(func() { l.Close(); <-done })
		go func() {
			defer close(done)
			buf := make([]byte, 16)
			for {
				if _, _, err := l.ReadFrom(buf); err != nil {
					return
				}
				select {
				case received <- a:
				default:
				}
			}
		}()
	}
	var conn net.Conn
	client.Do(t, func() {
		var err error
		if conn, err = net.Dial("udp4", "10.1.1.1:99"); err != nil {
			t.Error(err)
		}
	})
	if t.Failed() {
		return
	}
	defer conn.Close()
	// arrives sends packets until one arrives, and returns the address that received
	// it.
	arrives := func() netip.Addr {
		t.Helper()
		var at netip.Addr
		netlab.Eventually(t, 20*time.Second, func() error {
			for len(received) > 0 {
				<-received
			}
			if _, err := conn.Write([]byte("x")); err != nil {
				return err
			}
			select {
			case at = <-received:
				return nil
			case <-time.After(time.Second):
				return errors.New("nothing arrived")
			}
		})
		return at
	}
	publish("-A", old)
	if got := arrives(); got != old {
		t.Fatalf("first packet arrived at %s, want %s", got, old)
	}
	publish("-D", old)
	publish("-A", fresh)
	defer publish("-D", fresh)
	if got := arrives(); got != old {
		t.Fatalf("before the flush: arrived at %s; the entry was expected to hold %s", got, old)
	}
	if err := Flush(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	if got := arrives(); got != fresh {
		t.Errorf("after the flush: arrived at %s, want %s", got, fresh)
	}
	if err := Flush(t.Context(), fresh); err != nil {
		t.Error(err)
	}
}

func TestFlushRefusesWhatIsNoAddress(t *testing.T) {
	suite.Root(t)
	fill(t)
	for _, a := range []netip.Addr{{}, netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		if err := Flush(t.Context(), a); err == nil {
			t.Errorf("address %q: no error", a)
		}
	}
	want(t, map[netip.Addr]int{child: 4})
}

func TestEndedContext(t *testing.T) {
	suite.Root(t)
	fill(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Flush(ctx, child); !errors.Is(err, context.Canceled) {
		t.Errorf("Flush: got %v", err)
	}
}
